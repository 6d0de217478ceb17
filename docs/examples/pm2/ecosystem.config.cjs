module.exports = {
  apps: [
    {
      name: 'app',
      script: 'app.ts',
      interpreter: 'node',
      exec_mode: 'cluster',
      instances: 4,
      // A reload stops the old worker when the new one has sent 'ready', or after listen_timeout.
      wait_ready: true,
      listen_timeout: 60_000,
      // SIGKILL follows SIGINT after this time. It covers 30 s for a running job, and 20 s for db.close().
      kill_timeout: 60_000,
      merge_logs: true,
    },
  ],
}
