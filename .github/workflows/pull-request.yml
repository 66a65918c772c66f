name: pull request

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    uses: ./.github/workflows/jobs.yml
    with:
      selection: gate

  changed-paths:
    uses: ./.github/workflows/jobs.yml
    with:
      # The first push and a forced one have no commit to compare with.
      selection: ${{ (github.event.created || github.event.forced) && 'guards' || format('changed {0}', github.event.pull_request.base.sha || github.event.before) }}

  # Branch protection requires this job, because the names of the others depend on the change.
  passed:
    needs: [gate, changed-paths]
    if: always()
    runs-on: ubuntu-24.04
    steps:
      - if: contains(needs.*.result, 'failure') || contains(needs.*.result, 'cancelled')
        run: exit 1
