/** A search in the audit log of the node. The filters are in the route, so that a search can be linked. */
import type { VNode } from 'preact'
import { useLayoutEffect, useMemo, useRef } from 'preact/hooks'
import { labelOf } from './keys/text.ts'
import { lines } from './shared/api.ts'
import { Badge, type Column, Field, Panel, Show, Table, Time } from './shared/components.tsx'
import { count, duration, excerpt, localTime } from './shared/format.ts'
import { useLoad } from './shared/hooks.ts'
import { OtherMembers } from './shared/member-links.tsx'
import { href, navigate, useRoute } from './shared/route.ts'
import { useStatus } from './shared/status.ts'
import { useTokenNames } from './shared/token-names.ts'

const PAGE_SIZE = 100
const MAX_ENTRIES = 1000
const WHOLE_KEYS = 'A search finds only a whole key, not a prefix or a part of it.'
const FILTERS = ['key', 'user', 'operation', 'result', 'from', 'to'] as const

type Filter = Readonly<Record<string, string | undefined>>
type Texts =
  | 'node'
  | 'code'
  | 'user'
  | 'token_name'
  | 'via'
  | 'within'
  | 'on_behalf_of'
  | 'on_behalf_of_hash'
  | 'target'
  | 'key'
  | 'key_hash'
  | 'prefix'
  | 'prefix_hash'

interface Entry extends Readonly<Partial<Record<Texts, string>>> {
  readonly timestamp: string
  readonly operation: string
  readonly result: 'ok' | 'error'
  readonly outcome?: string
  readonly keys?: readonly string[]
  readonly key_hashes?: readonly string[]
  readonly revision?: number
  readonly ttl_seconds?: number
  readonly compressed?: true
  readonly dry_run?: true
  readonly unchanged?: true
  readonly metadata?: unknown
}

const pseudonymOf = (hash: string): string => `pseudonym ${hash.replace('keyed:', '').slice(0, 8)}`

const isPseudonym = (text: string | undefined): boolean => /^keyed:[\da-f]{8,32}$/.test(text ?? '')

/** Accepts a pseudonym as the table shows it. */
const searchTextOf = (typed: string): string => typed.replace(/^\s*pseudonym ([\da-f]{8})\s*$/, 'keyed:$1')

/** Each node has its own pseudonyms, unless their secret was copied. */
const withoutPseudonyms = (filter: Filter): Filter =>
  Object.fromEntries(FILTERS.map((name) => [name, isPseudonym(filter[name]) ? undefined : filter[name]]))

const isRestore = ({ operation, within }: Entry): boolean =>
  operation === 'backup.restore' && within !== 'audit.log'

const isTime = (name: string): boolean => name === 'from' || name === 'to'

async function search(filter: Filter, limit: number, signal: AbortSignal): Promise<Entry[]> {
  const query = { ...Object.fromEntries(FILTERS.map((name) => [name, filter[name]])), limit }
  const entries: Entry[] = []
  // The response begins with the first match, which may be in the oldest file.
  for await (const entry of lines<Entry>('GET', 'audit', { query, signal, timeoutMs: 600_000 }))
    entries.push(entry)
  return entries
}

/** The fields have times in the browser's zone and to the second, and the route has them in UTC. */
function SearchForm({ filter }: { readonly filter: Filter }): VNode {
  const form = useRef<HTMLFormElement>(null)
  const field = (name: string) => form.current!.elements.namedItem(name) as HTMLInputElement
  useLayoutEffect(() => {
    for (const name of FILTERS) {
      const value = filter[name] ?? ''
      field(name).value = value && isTime(name) ? localTime(value) : value
    }
  }, [filter])
  const submit = (event: Event): void => {
    event.preventDefault()
    const filled = FILTERS.map(field).filter(({ value }) => value !== '')
    const params = filled.map(({ name, value }) => [
      name,
      isTime(name) ? new Date(Date.parse(value) + (name === 'to' ? 999 : 0)).toJSON() : searchTextOf(value),
    ])
    navigate('audit', Object.fromEntries(params))
  }
  const time = { type: 'datetime-local', step: 1, max: '9999-01-01T00:00' } as const
  return (
    <form class="toolbar" ref={form} onSubmit={submit}>
      <Field label="Key">
        <input name="key" placeholder="key or lock" />
      </Field>
      <Field label="Caller">
        <input
          name="user"
          placeholder="token name or id"
          pattern="(?!.*sk_concord_).*"
          title="The name or id of a token, not its secret"
        />
      </Field>
      <Field label="Operation">
        <input name="operation" placeholder="put" />
      </Field>
      <Field label="Result">
        <select name="result">
          <option value="">any</option>
          <option>ok</option>
          <option>error</option>
        </select>
      </Field>
      <Field label="From">
        <input name="from" {...time} />
      </Field>
      <Field label="To">
        <input name="to" {...time} />
      </Field>
      <button class="primary">Search</button>
    </form>
  )
}

/**
 * The keys to which a call was limited. If a search for `wanted` has found the entry, that is its prefix, or a key that
 * a restore has included.
 */
function scopeOf(entry: Entry, wanted: string | undefined): VNode | undefined {
  const { prefix, prefix_hash: hash } = entry
  if (prefix === undefined && hash === undefined) return isRestore(entry) ? <> all keys</> : undefined
  const text = prefix ?? (isPseudonym(wanted) ? undefined : wanted)
  const mayBeShorter = isRestore(entry) && !entry.dry_run && text !== prefix
  return (
    <>
      {mayBeShorter ? ' prefix that covers ' : ' prefix '}
      {text === undefined ? (
        <a href={href('audit', { key: hash })}>{pseudonymOf(hash!)}</a>
      ) : (
        <a class="mono" href={href('keys', { prefix: text })}>
          {excerpt(labelOf(text))}
        </a>
      )}
    </>
  )
}

/** @param wanted the key or pseudonym that was searched for: an entry that was found has it, if only as a pseudonym. */
function subjectOf(entry: Entry, wanted: string | undefined): VNode {
  const hashes = entry.key_hashes ?? (entry.key_hash === undefined ? [] : [entry.key_hash])
  const matchingHash = isPseudonym(wanted) ? hashes.find((hash) => hash.startsWith(wanted!)) : undefined
  const scope = scopeOf(entry, wanted)
  const key =
    matchingHash === undefined && scope === undefined ? (wanted ?? entry.key ?? entry.keys?.[0]) : undefined
  const pseudonym = matchingHash ?? hashes[0]
  const others = ((entry.keys ?? entry.key_hashes)?.length ?? 1) - 1
  const target = entry.target === key ? undefined : entry.target
  const details = [others > 0 && `and ${count(others)} more`, target, entry.metadata].filter(Boolean)
  const isLock = entry.operation.startsWith('locks.')
  return (
    <>
      {key === undefined ? (
        pseudonym && (
          <a href={href('audit', { key: pseudonym })} title="All entries of this key">
            {pseudonymOf(pseudonym)}
          </a>
        )
      ) : (
        <a class="mono" href={href('keys', isLock ? { prefix: `locks/${key}/` } : { key })}>
          {excerpt(labelOf(key))}
        </a>
      )}
      {details.map((detail) => ` ${excerpt(detail)}`)}
      {scope}
      {entry.ttl_seconds !== undefined && (
        <>
          {' '}
          <Badge>TTL {duration(entry.ttl_seconds * 1000)}</Badge>
        </>
      )}
      {entry.compressed && (
        <>
          {' '}
          <Badge>compressed</Badge>
        </>
      )}
    </>
  )
}

export function AuditView(): VNode {
  const status = useStatus()
  const { params: filter } = useRoute()
  const shown = useMemo(() => ({ limit: PAGE_SIZE }), [filter])
  const page = useLoad(
    async (signal) => {
      const { limit } = shown
      const entries = await search(filter, limit + 1, signal)
      return Object.assign(entries.slice(0, limit), { hasMore: entries.length > limit })
    },
    [filter],
  )
  const names = useTokenNames(page.data?.map(({ user, token_name: name }) => (name ? undefined : user)))
  const columns: Column<Entry>[] = [
    { title: 'Time', cell: ({ timestamp }) => <Time at={timestamp} /> },
    { title: 'Node', cell: ({ node }) => node },
    {
      title: 'Operation',
      cell: ({ operation, within, dry_run: isDryRun }) => (
        <>
          <code>{excerpt(operation)}</code>
          {within && <span class="muted"> in {within}</span>} {isDryRun && <Badge>preview</Badge>}
        </>
      ),
    },
    { title: 'Key or target', kind: 'wide', cell: (entry) => subjectOf(entry, filter['key']) },
    {
      title: 'Caller',
      cell: ({
        user,
        token_name: name,
        via,
        on_behalf_of_hash: hash,
        on_behalf_of: person = hash && pseudonymOf(hash),
      }) => (
        <>
          {user ? (
            <a href={href('audit', { user })} title={user}>
              {name ?? names?.get(user) ?? user}
            </a>
          ) : (
            via && <span class="muted">via {via}</span>
          )}
          {person && ` for ${excerpt(person)}`}
        </>
      ),
    },
    {
      title: 'Result',
      cell: ({ result, code = result, outcome, unchanged }) => (
        <>
          <Badge tone={result === 'ok' ? 'good' : 'bad'}>{code}</Badge>
          {outcome === 'unknown' && ' may have been applied'}
          {unchanged && ' changed nothing'}
        </>
      ),
    },
    { title: 'Revision', kind: 'number', cell: ({ revision }) => revision },
  ]
  const showMore = (): void => {
    shown.limit = page.data!.length + PAGE_SIZE
    page.reload()
  }
  const empty = `No entries match${status ? ` on ${status.node}` : ''}.${filter['key'] ? ` ${WHOLE_KEYS}` : ''}`
  return (
    <Panel title="Audit log">
      <SearchForm filter={filter} />
      <p class="muted">
        Each node records the calls that it receives. This search covers only {status?.node ?? 'this node'},
        newest first.
      </p>
      <OtherMembers label="The same search on other members:" to={href('audit', withoutPseudonyms(filter))} />
      <Show of={page} what="entries" empty={empty}>
        {(entries) => (
          <>
            {filter['key'] && entries.every(isRestore) && (
              <p class="muted">Only restores match. {WHOLE_KEYS}</p>
            )}
            <Table label="Entries" columns={columns} rows={entries} rowKey={(_, at) => at} />
            {entries.hasMore &&
              (entries.length < MAX_ENTRIES ? (
                <button onClick={showMore}>Show more</button>
              ) : (
                <p class="muted">
                  These are the newest {count(MAX_ENTRIES)} matches. Set “To” for older ones.
                </p>
              ))}
          </>
        )}
      </Show>
    </Panel>
  )
}
