name: docs

on:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  publish:
    # Set this variable after choosing "GitHub Actions" as the source of the repository's Pages.
    if: vars.PUBLISH_DOCS == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
      id-token: write
      pages: write
    environment: github-pages
    steps:
      - uses: actions/checkout@v4
      - run: make docs FILES_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/main"
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/site
      - uses: actions/deploy-pages@v4
