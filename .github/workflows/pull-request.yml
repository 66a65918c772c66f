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
      selection: changed ${{ github.event.pull_request.base.sha || github.event.before }}
