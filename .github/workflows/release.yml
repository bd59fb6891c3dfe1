# Publishes a tagged release: both npm packages, both images and the Helm chart. CONTRIBUTING.md says how to prepare
# the tag. The workflow needs the secret NPM_TOKEN, and pushes the images and the chart to the repository's own registry
# with GitHub's token. It has not run on GitHub yet, so expect to adjust it.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read
  packages: write

concurrency: release

jobs:
  publish:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org

      - name: Check the tag
        run: |
          version=$(node -p 'require("./package.json").version')
          if [ "$GITHUB_REF_NAME" != "v$version" ] || ! grep -q "^## $version ([0-9-]*)$" CHANGELOG.md; then
            echo "The tag $GITHUB_REF_NAME is not on a commit that npm run release has prepared for it." >&2
            exit 1
          fi
          # A registry takes only names in lower case.
          printf 'VERSION=%s\nREGISTRY=ghcr.io/%s\n' "$version" "${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_ENV"

      # Everything is built before anything is published.
      - name: Pack the npm packages
        run: |
          npm ci --ignore-scripts
          npm pack --silent
          npm run --silent pack:client
      - name: Pack the chart
        run: |
          sed -i "s|registry.example/gramme|$REGISTRY/gramme|" conf/helm/values.yaml
          helm lint --strict conf/helm
          helm package conf/helm --destination chart
      - name: Build the images
        run: |
          docker build --tag "$REGISTRY/gramme:$VERSION" .
          docker build --tag "$REGISTRY/gramme:$VERSION-drop-in" --target drop-in .
          test "$(docker run --rm "$REGISTRY/gramme:$VERSION" gramme --version)" = "$VERSION"

      - name: Publish the images and the chart
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker push "$REGISTRY/gramme:$VERSION"
          docker push "$REGISTRY/gramme:$VERSION-drop-in"
          helm push "chart/gramme-$VERSION.tgz" "oci://$REGISTRY/charts"
      # npm takes each version only once. So this step comes last, and a second run skips what the first has published.
      - name: Publish the npm packages
        env:
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          for name in gramme-client gramme; do
            if [ -z "$(npm view "$name@$VERSION" version 2>/dev/null)" ]; then
              npm publish "./$name-$VERSION.tgz" --access public
            fi
          done
