# docker build -t concord docs/deploy
# Debian, not Alpine: there, names with search domains, as Kubernetes has them, do not always resolve.
FROM node:26-bookworm-slim AS packages
WORKDIR /opt/concord
# For backups in S3, add @aws-sdk/client-s3 and @aws-sdk/lib-storage to the packages. A node names all that it lacks.
# Concord is not released on npm: copy a tarball of `npm pack` beside this file. Of several, the highest version is installed.
COPY concord.config.yaml concord-kv-*.tgz /tmp/
RUN tarball=$(ls /tmp/concord-kv-*.tgz | sort -V | tail -n 1) && npm install --ignore-scripts --no-audit --no-fund --omit=dev \
    "${tarball:?copy the tarball of Concord beside the Dockerfile}" fastify@5 swagger-ui-dist@5 re2js@2

FROM node:26-bookworm-slim
ENV NODE_ENV=production \
    CONCORD_CONFIG=/etc/concord/concord.config.yaml \
    NPM_CONFIG_UPDATE_NOTIFIER=false \
    PATH=/opt/concord/node_modules/.bin:$PATH
COPY --from=packages /opt/concord /opt/concord
COPY concord.config.yaml /etc/concord/
WORKDIR /opt/concord
# Messages suggest `npx --no-install concord-kv`. npx ignores PATH: without this link, it would not find the command outside of /opt/concord.
RUN ln -s /opt/concord/node_modules/.bin/concord* /usr/local/bin/
# A named volume takes over owner and mode. Group 0 may write as well, for platforms that choose the user.
RUN install -d -o node -g 0 -m 770 /var/lib/concord
VOLUME /var/lib/concord
USER node
# HTTP API, peers, metrics
EXPOSE 4000 4100 9568

# In the shell, because a Node.js process for each check would take 50 MB of the container's memory. /livez, not
# /readyz: Swarm and ECS replace unhealthy containers, which would not help a cluster without a quorum.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10m --retries=6 \
  CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/4000 && printf 'GET /livez HTTP/1.0\\r\\n\\r\\n' >&3 && read -r _ status _ <&3 && [[ $status = 200 ]]"]

# The node is process 1, without npm or a shell in between, so that it receives SIGTERM.
ENTRYPOINT ["concord"]
CMD ["start"]
