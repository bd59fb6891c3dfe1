# A node in a container: data in /data, clients at 6379, other nodes at 16379, other sites at 17379. See docs/DEPLOYING.md.
#   docker build -t gramme .
#   docker run -p 127.0.0.1:6379:6379 -v gramme:/data gramme
FROM node:26-bookworm-slim AS build
WORKDIR /opt/gramme
COPY package.json package-lock.json tsconfig.json tsconfig.build.json ./
COPY src ./src
COPY scripts/build.ts scripts/constant-names.ts ./scripts/
# No C++ is compiled: Node.js brings its own SQLite, and the optional package `usearch` comes prebuilt.
RUN npm ci --ignore-scripts && npm run build
RUN npm pkg delete optionalDependencies.sqlite3 optionalDependencies.net-ping && npm prune --omit=dev --ignore-scripts

# `--target drop-in`: it begins as root in /data, as the images of Redis and Valkey do, and so takes their volumes.
FROM node:26-bookworm-slim AS drop-in
# GRAMME_IMAGE has a server read REDIS_ARGS and REDIS_PASSWORD, also under another entry point.
ENV NODE_ENV=production GRAMME_IMAGE=1 PATH=/opt/gramme/bin:$PATH
WORKDIR /opt/gramme
COPY package.json LICENSE ./
COPY bin ./bin
COPY conf/container.conf conf/gramme.conf conf/gramme.service conf/gramme-proxy.service conf/install.sh ./conf/
COPY --from=build /opt/gramme/dist ./dist
COPY --from=build /opt/gramme/node_modules ./node_modules
# the paths and users that files written for the images of Redis and Valkey name
RUN ln -sf /opt/gramme/bin/redis-* /opt/gramme/bin/valkey-* /opt/gramme/bin/docker-entrypoint.sh /usr/local/bin/
RUN for name in redis valkey; do groupadd -r -o -g 999 $name && useradd -r -o -u 999 -g 999 $name || exit 1; done
# any user that a container is given can write to a new volume
RUN install -d -o 1000 -g 1000 -m 1777 /data
WORKDIR /data
VOLUME /data
EXPOSE 6379 16379 17379
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["gramme", "ping"]
ENTRYPOINT ["docker-entrypoint.sh"]

# The default is never root.
FROM drop-in
WORKDIR /opt/gramme
# the user `node`, by number: Kubernetes can't tell from a name that it is not root
USER 1000:1000
