# Publishes what .ci/release builds for a tag. Started by hand, it only builds. See docs/releasing.md.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
env:
  NORN_TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: .ci/release binary archive image checksums verify
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: dist/norn-*
          if-no-files-found: error

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: cargo install mdbook --version 0.5.2 --locked
      - run: NORN_SOURCE_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME" .ci/release site
      - uses: actions/upload-artifact@v7
        with:
          name: site
          path: dist/norn-*
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: [build, site]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v8
        with: {path: dist, merge-multiple: true}
      - uses: azure/setup-helm@v5
      - uses: actions/setup-python@v6
        with: {python-version-file: .python-version}
      - name: Name the image and the version
        run: |
          echo "NORN_IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
          echo "VERSION=${NORN_TAG#v}" >>"$GITHUB_ENV"
      - name: Package and check the charts
        run: |
          .ci/release chart stack checksums
          tar -C "$RUNNER_TEMP" --strip-components=1 -xf "dist/norn-$VERSION.linux-amd64.tar.gz"
          python3 -m venv "$RUNNER_TEMP/python"
          "$RUNNER_TEMP/python/bin/pip" install PyYAML
          "$RUNNER_TEMP/python/bin/python" charts/stack_test.py "$RUNNER_TEMP/norn" --package "dist/norn-stack-$VERSION.tgz"
      - name: Push the image and the charts
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for arch in amd64 arm64; do
            docker load --input "dist/norn-$VERSION.linux-$arch.image.tar"
            docker tag "norn:$VERSION-$arch" "$NORN_IMAGE:$VERSION-$arch"
            docker push "$NORN_IMAGE:$VERSION-$arch"
          done
          docker buildx imagetools create --tag "$NORN_IMAGE:$VERSION" "$NORN_IMAGE:$VERSION"-{amd64,arm64}
          for chart in dist/*.tgz; do
            helm push "$chart" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
          done
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$NORN_TAG" dist/* --verify-tag --prerelease="$PRERELEASE" --title "Norn $VERSION" \
            --notes "[Changes]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$NORN_TAG/CHANGELOG.md). Image: $NORN_IMAGE:$VERSION"

  pages:
    # The site shows the newest release, so a pre-release leaves it as it is.
    if: github.event_name == 'push' && !contains(github.ref_name, '-')
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/download-artifact@v8
        with: {name: site}
      - run: mkdir site && tar -C site --strip-components=1 -xf norn-*.manual.tar.gz
      - uses: actions/upload-pages-artifact@v4
        with: {path: site}
      - id: deploy
        uses: actions/deploy-pages@v4
