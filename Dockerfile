# A node in a container: data in /data, clients at 6379, other nodes at 16379, other sites at 17379. See docs/DEPLOYING.md.
#   docker build -t gramme .
#   docker run -p 127.0.0.1:6379:6379 -v gramme:/data gramme
FROM node:24-bookworm-slim AS build
WORKDIR /opt/gramme
COPY package.json package-lock.json tsconfig.json tsconfig.build.json ./
COPY src ./src
COPY scripts/build.ts scripts/constant-names.ts ./scripts/
# no C++ is compiled: Node.js brings its own SQLite
RUN npm ci --ignore-scripts && npm run build && npm prune --omit=dev --omit=optional --ignore-scripts

FROM node:24-bookworm-slim
ENV NODE_ENV=production PATH=/opt/gramme/bin:$PATH
WORKDIR /opt/gramme
COPY package.json LICENSE ./
COPY bin ./bin
COPY conf/container.conf conf/gramme.conf ./conf/
COPY --from=build /opt/gramme/dist ./dist
COPY --from=build /opt/gramme/node_modules ./node_modules
RUN mkdir /data && chown node:node /data
# the user `node`, by number: Kubernetes can't tell from a name that it is not root
USER 1000:1000
VOLUME /data
EXPOSE 6379 16379 17379
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["gramme", "ping"]
ENTRYPOINT ["gramme-server", "conf/container.conf"]
