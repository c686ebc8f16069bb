# Runs all stages and the Compose guide once a week, if main has changed since the previous scheduled run.
name: weekly
on:
  schedule:
    - cron: '17 1 * * 6'
permissions:
  contents: read

jobs:
  previous:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      actions: read
    outputs:
      # Empty before the first run.
      commit: ${{ steps.find.outputs.commit }}
    steps:
      - id: find
        run: |
          commit=$(gh run list --workflow weekly.yaml --status completed --limit 1 --json headSha --jq '.[].headSha')
          echo "commit=$commit" >>"$GITHUB_OUTPUT"
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  stages:
    needs: previous
    if: needs.previous.outputs.commit != github.sha
    uses: ./.github/workflows/stages.yaml
    with:
      scope: full

  compose:
    needs: previous
    if: needs.previous.outputs.commit != github.sha
    uses: ./.github/workflows/compose.yaml
