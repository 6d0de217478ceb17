# docker build -t app docs/examples/autopilot
FROM node:26-bookworm-slim
ENV NODE_ENV=production NPM_CONFIG_UPDATE_NOTIFIER=false
WORKDIR /app
# Concord is not released on npm: copy a tarball of `npm pack` beside this file. Of several, the highest version is installed.
COPY concord.config.yaml concord-kv-*.tgz ./
RUN echo '{ "type": "module" }' > package.json
RUN tarball=$(ls ./concord-kv-*.tgz | sort -V | tail -n 1) && npm install --ignore-scripts --no-audit --no-fund --omit=dev \
    "${tarball:?copy the tarball of Concord beside the Dockerfile}" express@5 express-session@1 re2js@2 \
    @aws-sdk/client-s3@3 @aws-sdk/lib-storage@3 --cache /tmp/npm && rm -r /tmp/npm
# Messages suggest `npx --no-install concord-kv`. npx ignores PATH: without this link, it would not find the command outside of /app.
RUN ln -s /app/node_modules/.bin/concord* /usr/local/bin/
COPY app.ts drain.ts ./
RUN install -d -o node -g 0 -m 770 /var/lib/app /var/backups/app
VOLUME /var/lib/app
USER node
# HTTP, peers, metrics
EXPOSE 3000 4100 9568

# Without npm or a shell in between, so that the application receives SIGTERM.
CMD ["node", "app.ts"]
