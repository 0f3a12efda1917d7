name: CI
on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  # The parts of make test, test-rest and test-long. A scheduled or manual run adds the tests outside CI.
  plan:
    runs-on: ubuntu-24.04
    outputs:
      targets: ${{ steps.list.outputs.targets }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: |
          {
            make --silent list-lanes
            echo release VERSION=v0.0.0-ci
            case $GITHUB_EVENT_NAME in schedule | workflow_dispatch) tools/test/outside.sh list ;; esac
          } | jq --raw-input --slurp --raw-output '"targets=" + (rtrimstr("\n") | split("\n") | tojson)' >>"$GITHUB_OUTPUT"
  test:
    needs: plan
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        target: ${{ fromJSON(needs.plan.outputs.targets) }}
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0} # lint and the upgrades read the released commits
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", cache-dependency-path: "**/go.sum"}
      - run: echo "$CONDA/condabin" >>"$GITHUB_PATH"
      - run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring # for the nft of Debian
      - if: matrix.target == 'test-container' || matrix.target == 'test-host'
        run: |
          conda create --yes --quiet --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
          echo "$RUNNER_TEMP/mamba/bin" >>"$GITHUB_PATH"
      - run: sudo --preserve-env env "PATH=$PATH" make ${{ matrix.target }}
        timeout-minutes: 230 # before that of the job, which would skip the next steps
      - if: failure()
        run: sudo sh -c 'tar -czf logs.tar.gz --ignore-failed-read .dev/test-logs .dev/conformance/*/e2e.log'
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs of ${{ matrix.target }}
          path: logs.tar.gz
  vulnerabilities:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: {go-version: "1.26"}
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 ./cmd/...
  # Requires the variables IMAGE and REGISTRY_USER, and the secret REGISTRY_PASSWORD.
  release:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      IMAGE: ${{ vars.IMAGE }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", cache: false}
      - run: echo "$CONDA/condabin" >>"$GITHUB_PATH"
      - run: docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
        env:
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make release VERSION="$GITHUB_REF_NAME" PUSH=1
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes dist/*
        env:
          GH_TOKEN: ${{ github.token }}
