/**
 * The performance targets of Concord: ratios to a floor or a peer in the same run, and a few absolute figures. P12, the
 * time of a failover, is measured by `npm run chaos`. A run prints which are met. Many are not met yet, so they fail no run:
 * `npm run bench -- compare` detects regressions.
 *
 * Further aims, which no run checks:
 * - `events`: 100,000 events per second to each of 10 watches; 0.95 of the puts without the plugin; an event within 50 µs of its
 *   response; bounded memory for a watch that is not read.
 * - `plugins`: 0.9 of the puts with each plugin. `auth`: 0.9 of the puts in memory.
 * - `indexes`: 0.99 of the puts without an index, 0.93 with an index of a field that stays, 0.75 of one that changes.
 */
import type { Ratio } from './ratios.ts'

export interface Target {
  readonly number: string
  readonly what: string
  /** What the figure is relative to; or `in` and the unit of an absolute figure. */
  readonly against: string
  readonly ratio: string
  /** A figure without a bound is only reported. */
  readonly atLeast?: number | undefined
  readonly atMost?: number | undefined
}

type Bound = Pick<Target, 'atLeast' | 'atMost'>

const atLeast = (figure: number): Bound => ({ atLeast: figure })
const atMost = (figure: number): Bound => ({ atMost: figure })

const PUT_ONE = 'put 100 B, 1 callers, fsync'
const PUT = 'put 100 B, 256 callers, fsync'
const BATCH = 'putMany of 500 100 B, 1 callers, fsync'
const BATCHES = 'putMany of 500 100 B, 4 callers, fsync'

export const TARGETS: readonly Target[] = [
  ...peers('P1', 'put, 1 caller', PUT_ONE, { 'the floor': 1.1, 'classic-level': 1 }),
  ...peers('P2', 'put, 256 callers', PUT, { 'the floor': 0.7, lmdb: 9, Redis: 4.5, etcd: 60 }),
  target('P3', 'CPU time of a put, 256 callers', 'the floor', `CPU time: ${PUT} / the floor`, atMost(3)),
  ...peers('P4', 'putMany of 500', BATCH, { 'classic-level': 2.4 }),
  target(
    'P4',
    'putMany of 500, 4 callers',
    'in keys a second',
    `keys a second: ${BATCHES}`,
    atLeast(621_000),
  ),
  cost('P4', 'a key of putMany', 'a put', 'a key of putMany / a put', 0.9),
  ...peers('P5', 'put of 1 KiB, 256 callers', 'put 1 KiB, 256 callers, fsync', { Redis: 2.5 }),
  ...peers('P5', 'put of 10 KiB, 256 callers', 'put 10 KiB, 256 callers, fsync', { Redis: 1.4 }),
  ...peers('P6', 'put, fsync never, 256 callers', 'put 100 B, 256 callers, write', { 'Map + msgpackr': 0.5 }),
  ...peers('P7', 'awaited get, 256 callers', 'get 100 B, 256 callers, fsync', { lmdb: 2 }),
  ...peers('P8', 'local.get of strings', 'local.get 100 B, 1 callers, memory', { Map: 0.8 }),
  ...peers('P9', 'put with TTL', 'put with TTL 100 B, 256 callers, fsync', { put: 0.9 }),
  ...peers('P9', 'putIf by revision', 'putIf by revision 100 B, 256 callers, fsync', { put: 0.9 }),
  ...peers('P10', 'three nodes: put, 1 caller', `three nodes: ${PUT_ONE}`, { etcd: 1.8 }),
  ...peers('P10', 'three nodes: put, 256 callers', `three nodes: ${PUT}`, { etcd: 40 }),
  ...peers('P10', 'three nodes: putMany of 500', `three nodes: ${BATCH}`, { etcd: 10 }),
  target('P13', 'restart with 1,000,000 keys', 'in s', 'restart, s', atMost(2)),
  target('P14', 'memory per key, 1,000,000 keys', 'in bytes', 'memory per key, B', atMost(320)),
  ...['a snapshot under load', 'a restart'].map((during) =>
    target('P15', `longest own step of ${during}`, 'in ms', `longest own step of ${during}, ms`, atMost(10)),
  ),
  cost('P16', 'an HTTP GET', 'bare fastify', 'HTTP GET: concord / fastify', 1.55),
  target(
    'P17',
    'puts that match none of 1000 watches',
    'no watch',
    'put that matches none of 1000 watches / no watch, CPU',
    atLeast(0.9),
  ),
  target('P17', 'CPU time of an event', 'in µs', 'CPU time of an event, µs', {}),
  ...peers('P18', 'put with prometheus, otel and audit-log', 'put: all', { 'no plugins': 0.8 }),
  target('P19', 'get with a token', 'auth off', 'get: a token / auth off, CPU', atLeast(0.75)),
  target(
    'P20',
    'txn, 500 callers on one key',
    'runs per success',
    'runs per success: txn, 500 callers on 1 key, memory',
    atMost(2.1),
  ),
  target(
    'P21',
    'time of a page of 100 among 1,000,000 keys',
    'among 10,000',
    'time of a query of 100: out of many / out of few',
    atMost(1.3),
  ),
  busyHost('P22', 'one node', 1.3),
  busyHost('P22', 'leader', 2.5),
  busyHost('P22', 'follower', 4),
  ...['one node', 'leader', 'follower'].map((role) => busyHost('P23', `${role}, thread`, 1.3)),
  ...['put', 'get'].map((call) => client('P24', call, 256, 1)),
  ...['put', 'get'].map((call) => client('P25', call, 1, 0.8)),
  target(
    'P26',
    'keys read for a page through an index with equal values',
    'the page',
    'keys read for a page through an index / the page',
    atMost(5),
  ),
  cost('P27', "a plugin's operation that does nothing", 'a durable put', 'an empty operation / a put', 0.25),
  cost('P28', 'a process that opens a store in memory', 'an empty process', 'open() / an empty process', 6),
  single('P29', 'put beside operations', 'latency', 2, 'put alone'),
  single('P30', 'overwrite of 1 KiB', 'CPU time', 1.8, 'a tenth of the keys'),
  target(
    'P31',
    'overwrite of 1 KiB, 1,000,000 keys',
    'in bytes written for a byte',
    'overwrite of 1 KiB in the large store: bytes written for a byte',
    atMost(6.5),
  ),
  single('P32', 'history of a new key after 64 MB of changes', 'CPU time', 3, 'the same after 1 MB'),
  single('P33', 'first 20 of entries() by socket', 'CPU time', 5, 'getMany of 20'),
  single('P34', 'query of one match by an index', 'CPU time', 4, 'entries() of one key'),
  single('P35', 'concord get', 'CPU time', 3, 'an empty process'),
  single('P36', 'POST /query', 'CPU time', 2.8, 'entries() as JSON'),
  single('P37', 'txn with a shared counter, by socket', 'CPU time', 1.5, 'a counter each'),
  single('P38', 'descending query with a limit', 'CPU time', 1.8, 'ascending'),
  single('P39', 'entries({ keysOnly }) by socket', 'CPU time', 2.5, 'the same in the process'),
  single('P40', 'concord list --count with values of 100 kB', 'CPU time', 1.4, 'small values'),
  single('P41', 'restore of a backup', 'CPU time', 1.2, 'putMany of its keys'),
  single('P42', 'put of an object of 100 kB by socket', 'CPU time', 1.2, 'a put of its JSON'),
  single('S1', 'get by socket', 'latency', 1.5),
  single('S2', 'durable put by socket', 'latency', 1.5),
  single('S2', 'durable put by socket', 'wake-ups', 1.2),
  single('S3', 'refused limit', 'latency', 3.2),
  single('S4', 'limit of a hot key with reserve 20', 'CPU time', 0.8),
  single('S5', 'idle node', 'wake-ups', 1.5),
  single('S6', 'start from the log', 'time', 3),
  single('S6', 'start from a snapshot', 'time', 2.5),
  single('S7', 'start from a snapshot', 'memory per key', 1.6),
  single('S8', 'putMany of 500 in the process', 'CPU time', 1.5),
  single('S9', 'idle member', 'CPU time', 2.3, 'the floor'),
  single('S9', 'idle member with plugins', 'CPU time', 3.2, 'the floor'),
  single('S10', 'put at the leader', 'writing system calls', 1.8, 'the floor'),
  single('S11', 'get by socket with plugins', 'CPU time', 1.4, 'no plugins'),
  target('C1', 'mirror.get', 'Map', 'mirror.get / Map.get', atLeast(0.5)),
  target('C2', 'uncontended lock', 'commands', 'commands per uncontended lock', atMost(2)),
  target('C2', 'release, 1000 waiters', 'wakeups', 'wakeups per release, 1000 waiters', atMost(1)),
  ...['fixed-window', 'sliding-window', 'token-bucket'].map((name) =>
    target('C3', `limit, ${name}`, 'increment', `CPU time: limit, ${name} / increment`, atMost(6)),
  ),
  cost('C4', 'a write to 200 mirrors', 'PUBLISH of Redis', 'a write to 200 mirrors / PUBLISH', 4),
  cost('C5', 'a limit', 'Redis and its client', 'limit / Redis', 1.2),
  cost('C6', 'an uncontended lock', 'Redis and its client', 'lock / Redis', 2),
  single('C7', 'a message, 64 in flight', 'CPU time', 3.5),
  ...peers('C8', 'cache in the process', 'cache in the process', { Redis: 2 }),
  ...peers('C8', 'cache by socket', 'cache by socket', { Redis: 0.7 }),
  target('C9', 'cache: hits below an exact LRU', 'in points', 'cache: hits below an LRU, points', atMost(8)),
  single('C10', 'reconnect of 5,000 sockets', 'CPU time', 2, 'the adapter in memory'),
  ...peers('F1', 'PostgreSQL: put, 1 caller', `on PostgreSQL: ${PUT_ONE}`, { pg: 0.5 }),
  ...peers('F2', 'PostgreSQL: put, 64 callers', 'on PostgreSQL: put 100 B, 64 callers, fsync', {
    pg: 4,
    'pg, 64 connections': 4,
  }),
  target(
    'F3',
    'PostgreSQL: 100 idle processes',
    'in % of a core of the server',
    "on PostgreSQL: server's CPU with 100 idle processes, % of a core",
    atMost(10),
  ),
  target(
    'F4',
    'PostgreSQL: size of the tables after 480 MiB of overwrites',
    'after 240 MiB',
    'on PostgreSQL: size of the tables after twice the overwrites',
    atMost(1.25),
  ),
]

function target(number: string, what: string, against: string, ratio: string, bound: Bound): Target {
  return { number, what, against, ratio, ...bound }
}

/** The least throughput of the case `of`, as a multiple of that of each peer. */
function peers(number: string, what: string, of: string, least: Readonly<Record<string, number>>): Target[] {
  return Object.entries(least).map(([peer, figure]) =>
    target(number, what, peer, `${of} / ${peer}`, atLeast(figure)),
  )
}

/** The most CPU time, as a multiple of that of `against`. */
function cost(number: string, what: string, against: string, ratio: string, most: number): Target {
  return target(number, `CPU time of ${what}`, against, `CPU time: ${ratio}`, atMost(most))
}

/** A figure of the suites `single`, `overhead`, `messages`, `sockets`, `neighbours` and `features`. */
function single(number: string, what: string, figure: string, most: number, peer = 'Redis'): Target {
  return target(number, `${what}: ${figure}`, peer, `${what}: ${figure} / ${peer}`, atMost(most))
}

function busyHost(number: string, where: string, most: number): Target {
  const ratio = `busy host: put, ${where}, fsync / Redis`
  return target(number, `busy host: latency of a put, ${where}`, 'Redis', ratio, atMost(most))
}

function client(number: string, call: string, callers: number, least: number): Target {
  const what = `connect(): ${call}, ${callers === 1 ? '1 caller' : `${callers} callers`}`
  return target(
    number,
    what,
    callers === 1 ? 'plain ioredis' : 'ioredis',
    `by socket: ${call} 100 B, ${callers} callers, fsync / Redis`,
    atLeast(least),
  )
}

export function isMet(wanted: Target, { ratio }: Ratio): boolean {
  return ratio >= (wanted.atLeast ?? -Infinity) && ratio <= (wanted.atMost ?? Infinity)
}
