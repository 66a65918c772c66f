name: weekly

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # A change elsewhere, or a new version of a tool, can break these too.
  guards:
    uses: ./.github/workflows/jobs.yml
    with:
      selection: guards

  long:
    uses: ./.github/workflows/jobs.yml
    with:
      selection: long
    # For the job `real-registries`.
    secrets:
      DHI_USERNAME: ${{ secrets.DHI_USERNAME }}
      DHI_PASSWORD: ${{ secrets.DHI_PASSWORD }}
