# A node in a container: data in /data, clients at 6379, other nodes at 16379.
#   docker build -t gramme .
#   docker run -p 6379:6379 -v gramme:/data gramme --requirepass sesame
FROM node:24-bookworm-slim AS build
WORKDIR /opt/gramme
COPY package.json package-lock.json tsconfig.json tsconfig.build.json ./
COPY src ./src
COPY scripts/build.ts scripts/constant-names.ts ./scripts/
# nothing is compiled: Node.js brings its own SQLite
RUN npm ci --ignore-scripts && npm run build && npm prune --omit=dev --omit=optional --ignore-scripts

FROM node:24-bookworm-slim
ENV NODE_ENV=production PATH=/opt/gramme/bin:$PATH
WORKDIR /opt/gramme
COPY package.json LICENSE ./
COPY bin ./bin
COPY conf ./conf
COPY --from=build /opt/gramme/dist ./dist
COPY --from=build /opt/gramme/node_modules ./node_modules
RUN mkdir /data && chown node:node /data
USER node
VOLUME /data
EXPOSE 6379 16379
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["gramme", "ping"]
ENTRYPOINT ["gramme-server", "conf/container.conf"]
