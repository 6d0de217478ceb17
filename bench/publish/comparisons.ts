/** The comparisons of a run that the manual shows: Concord beside each peer that ran, whichever is faster. */
import type { SuiteResult } from '../suite.ts'

export interface Figure {
  readonly name: string
  readonly value: number
}

export interface Comparison {
  readonly title: string
  /** Operations per second, or the median latency in ms, of which less is better. */
  readonly unit: 'per second' | 'ms'
  /** Concord's come first. */
  readonly figures: readonly Figure[]
}

export const PEERS = ['lmdb', 'classic-level', 'node:sqlite', 'Redis', 'etcd', 'pg'] as const

/** Titles, and the ids of Concord's cases. That of a peer has the peer's name before it. */
export type Rows = readonly (readonly [title: string, id: string])[]

/** Of the suite `peers`. */
export const THROUGHPUT: Rows = [
  ['durable put, 1 caller', 'put 100 B, 1 callers, fsync'],
  ['durable put, 256 callers', 'put 100 B, 256 callers, fsync'],
  ['durable put of 1 KiB, 256 callers', 'put 1 KiB, 256 callers, fsync'],
  ['durable put of 10 KiB, 256 callers', 'put 10 KiB, 256 callers, fsync'],
  ['durable batches of 500, keys', 'putMany of 500 100 B, 1 callers, fsync'],
  ['awaited get, 256 callers', 'get 100 B, 256 callers, fsync'],
  ['three nodes: put, 1 caller', 'three nodes: put 100 B, 1 callers, fsync'],
  ['three nodes: put, 256 callers', 'three nodes: put 100 B, 256 callers, fsync'],
  ['three nodes: batches of 500, keys', 'three nodes: putMany of 500 100 B, 1 callers, fsync'],
]

/** Like `THROUGHPUT`, for the suite `client`. */
export const BY_SOCKET: Rows = [
  ['by socket: put, 1 caller', 'by socket: put 100 B, 1 callers, fsync'],
  ['by socket: put, 256 callers, first seconds', 'by socket: put 100 B, 256 callers, fsync'],
  ['by socket: put, 256 callers, settled', 'by socket: put 100 B, 256 callers, fsync, settled'],
  ['by socket: get, 1 caller', 'by socket: get 100 B, 1 callers, fsync'],
  ['by socket: get, 256 callers', 'by socket: get 100 B, 256 callers, fsync'],
]

/** Like `THROUGHPUT`, for the suite `postgres`. */
export const ON_POSTGRES: Rows = [
  ['on PostgreSQL: put, 1 caller', 'on PostgreSQL: put 100 B, 1 callers, fsync'],
  ['on PostgreSQL: put, 64 callers', 'on PostgreSQL: put 100 B, 64 callers, fsync'],
  ['on PostgreSQL: get, 1 caller', 'on PostgreSQL: get 100 B, 1 callers, fsync'],
  ['on PostgreSQL: get, 64 callers', 'on PostgreSQL: get 100 B, 64 callers, fsync'],
]

/** The rows of the suite `scenarios`. */
export const scenariosIn = ({ measured }: SuiteResult): Rows =>
  measured
    .filter(({ id }) => !id.startsWith('Redis: '))
    .map(({ id }) => [id.replace(/, \d+ callers, fsync$/, ''), id])

/** @throws if the suite lacks a case of Concord. */
export const comparisonsOf = (suite: SuiteResult, rows: Rows): Comparison[] =>
  rows.map(([title, id]) => throughputOf(suite, title, id))

function throughputOf({ measured }: SuiteResult, title: string, id: string): Comparison {
  const figures = [['Concord', id], ...PEERS.map((peer) => [peer, `${peer}: ${id}`])].flatMap(
    ([name, of]) => {
      const found = measured.find((each) => each.id === of)
      return found === undefined ? [] : [{ name: name!, value: found.operationsPerSecond.median }]
    },
  )
  if (figures[0]?.name !== 'Concord') throw new Error(`the run has no case "${id}"`)
  return { title, unit: 'per second', figures }
}

const BUSY = [
  ['Concord, one node', 'busy host: put, one node, fsync'],
  ['Concord, leader', 'busy host: put, leader, fsync'],
  ['Concord, follower', 'busy host: put, follower, fsync'],
  ['Concord, follower, thread', 'busy host: put, follower, thread, fsync'],
  ['Redis', 'Redis: busy host: put, fsync'],
] as const

export function busyHostOf({ latencies }: SuiteResult): Comparison {
  const figures = BUSY.flatMap(([name, id]) => {
    const found = latencies?.[id]
    return found === undefined ? [] : [{ name, value: found.p50 }]
  })
  return { title: 'a put in a busy application', unit: 'ms', figures }
}

/** Three significant digits. */
export const rounded = (value: number): string => Number(value.toPrecision(3)).toLocaleString('en-US')
