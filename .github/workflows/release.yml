# Builds the release artifacts for a version tag and attaches them to a draft release, which a maintainer publishes.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: golang:1.27-bookworm
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Take the notes from CHANGELOG.md
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / {on = $2 == version && !/not yet/; next} on' CHANGELOG.md >notes.md
          test -s notes.md || { echo "CHANGELOG.md has no dated section for $GITHUB_REF_NAME"; exit 1; }
      - run: make test-release PART=deb
      - run: make release VERSION="$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            dist
            notes.md

  # This is the only job with write permission, so it deliberately runs none of the repository's code.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md dist/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
