# Builds the release of a tag. It publishes nothing until the repository's owner enables that: docs/internals/testing.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12" # that of the base image
      - name: Compare the tag with the version
        run: |
          if ! grep --quiet --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" pyproject.toml; then
            echo "::error::the tag $GITHUB_REF_NAME does not match the version in pyproject.toml"
            exit 1
          fi
      - run: make release PYTHON=python3.12
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist/
          if-no-files-found: error

  publish-wheel:
    if: vars.PUBLISH_WHEEL == 'true'
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    permissions:
      id-token: write # for trusted publishing
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: dist
      - name: Select the wheel and the sdist
        run: |
          sha256sum --check SHA256SUMS
          mkdir dist
          mv quorumlog-*.whl "quorumlog-${GITHUB_REF_NAME#v}.tar.gz" dist/
      - uses: pypa/gh-action-pypi-publish@release/v1

  publish-image:
    if: vars.PUBLISH_IMAGE != ''
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: dist
      - name: Push the image
        env:
          IMAGE: ${{ vars.PUBLISH_IMAGE }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN }}
        run: |
          version=${GITHUB_REF_NAME#v}
          sha256sum --check SHA256SUMS
          docker load --input "quorumlog-$version-image.tar.gz"
          docker tag "quorumlog:$version" "$IMAGE:$version"
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_TOKEN"
          docker push "$IMAGE:$version"
