name: CI
on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      matrix:
        command: [.ci/run, make test-long, make release VERSION=v0.0.0-ci]
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0} # make lint reads the released commit
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", cache-dependency-path: "**/go.sum"}
      - run: echo "$CONDA/condabin" >>"$GITHUB_PATH"
      - run: sudo --preserve-env env "PATH=$PATH" ${{ matrix.command }}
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
