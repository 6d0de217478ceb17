/** A PostgreSQL server for one run, the CPU time and the space that it uses, and nodes on it. */
import { readFileSync } from 'node:fs'
import { type Concord, open } from '../../runtime/index.ts'
import { type PostgresServer, startPostgres } from '../../test/support/postgres.ts'

/** Linux reports CPU time in hundredths of a second. */
const TICK_MICROS = 10_000

/** PostgreSQL's defaults, with connections for 100 nodes or 64 callers. */
export async function startServer(stack: AsyncDisposableStack): Promise<PostgresServer> {
  return stack.use(await startPostgres({ settings: { max_connections: 150 } }))
}

export async function openNode(
  stack: AsyncDisposableStack,
  { url }: PostgresServer,
  name: string,
): Promise<Concord> {
  return stack.use(await open({ storage: { postgres: { url, name } }, log: { level: 'silent' } }))
}

/** CPU time of all processes of the server, including those that have ended. */
export function serverMicros({ pid }: PostgresServer): number {
  const read = (of: number | string, file: string): string => readFileSync(`/proc/${of}/${file}`, 'utf8')
  const fields = read(pid, 'stat').split(') ')[1]!.split(' ')
  let micros = (Number(fields[13]) + Number(fields[14])) * TICK_MICROS
  for (const each of [pid, ...read(pid, `task/${pid}/children`).trim().split(' ')]) {
    try {
      micros += Number.parseInt(read(each, 'schedstat')) / 1000
    } catch {
      // It has just ended, and the next reading counts it among those.
    }
  }
  return micros
}

/** Bytes of Concord's tables, with their indexes. */
export async function sizeOfTables(server: PostgresServer): Promise<number> {
  const [row] = await server.query<{ bytes: number }>(
    `select sum(pg_total_relation_size(oid))::float8 as bytes
      from pg_class where relnamespace = 'concord'::regnamespace and relkind = 'r'`,
  )
  return row!.bytes
}
