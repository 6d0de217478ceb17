/**
 * Real PostgreSQL servers and PgBouncer on loopback, for `npm run test:tools` and the benchmarks, and a proxy that
 * disturbs connections to them. Each has a free port and a temporary directory, and ends with this process at the latest.
 */
export { type PgBouncer, startPgBouncer } from './postgres/pgbouncer.ts'
export { PooledPair, UNEXPECTED_ERROR, startPooledPair } from './postgres/pooled-pair.ts'
export { type PostgresProxy, startProxy } from './postgres/proxy.ts'
export { type PostgresServer, startPostgres } from './postgres/server.ts'
