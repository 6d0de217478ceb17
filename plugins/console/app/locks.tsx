/** The holders of locks and elections, and the instances of services. */
import type { VNode } from 'preact'
import { may, usePermissions } from './keys/permissions.ts'
import { labelOf } from './keys/text.ts'
import { useAction } from './shared/action.tsx'
import { call, envelope } from './shared/api.ts'
import { type Column, Time } from './shared/components.tsx'
import { confirm, notify } from './shared/dialogs.tsx'
import { count, duration, excerpt } from './shared/format.ts'
import { type LoadPage, NameList } from './shared/name-list.tsx'
import { href } from './shared/route.ts'

const PAGE_SIZE = 50
/** A semaphore may have thousands of holders. Its name links to the keys of all of them. */
const HOLDERS_SHOWN = 10

/** A key with a TTL that a process renews. */
interface Lease {
  readonly name: string
  readonly key: string
  readonly ttl: number | null
}

interface Holder {
  readonly id: string
  readonly token: number
  readonly ttl: number | null
  readonly value?: unknown
  readonly process?: { readonly host: string; readonly pid: number; readonly sinceMs: number }
}
interface Lock {
  readonly name: string
  readonly permits: number
  readonly holders: readonly Holder[]
  readonly waiting: number
}
type Holding = Lease & Holder & Lock
type Instance = Lease & { readonly address: string; readonly meta: unknown }

const loadLocks: LoadPage<Holding> = async (prefix, after, signal) => {
  const locks = await call<Lock[]>('GET', 'locks', { query: { prefix, after, limit: PAGE_SIZE + 1 }, signal })
  const rows = locks
    .slice(0, PAGE_SIZE)
    .flatMap((lock) =>
      lock.holders
        .slice(0, HOLDERS_SHOWN)
        .map((holder) => ({ ...lock, ...holder, key: `locks/${lock.name}/${holder.id}` })),
    )
  return { rows, next: locks.length > PAGE_SIZE ? rows.at(-1)!.name : undefined }
}

const loadServices: LoadPage<Instance> = async (prefix, cursor, signal) => {
  const query = { prefix: `services/${prefix}`, cursor, limit: PAGE_SIZE, with_ttl: true }
  const { data, page } = await envelope<{
    data: Record<string, { value: unknown; ttl: number | null }>
    page: { next_cursor: string | null }
  }>('GET', 'kv', { query, signal })
  // Like `db.services`, this skips other values that an application keeps below the prefix.
  const rows = Object.entries(data).flatMap(([key, { value, ttl }]) => {
    const { id, address, meta } = Object(value) as Record<string, unknown>
    if (typeof id !== 'string' || typeof address !== 'string') return []
    return {
      key,
      name: key.split('/')[1]!,
      address,
      ttl,
      meta: '$undefined' in Object(meta) ? undefined : meta,
    }
  })
  return { rows, next: page.next_cursor ?? undefined }
}

const nameColumn = (title: string, root: string): Column<Lease> => ({
  title,
  kind: 'wide',
  cell: ({ name }) => (
    <a class="mono" href={href('keys', { prefix: `${root}/${name}/` })}>
      {labelOf(name)}
    </a>
  ),
})

const EXPIRY: Column<Lease> = {
  title: 'Expires in',
  kind: 'number',
  cell: ({ ttl }) => (ttl === null ? 'never' : duration(ttl * 1000)),
}

async function release({ name, id, token }: Holding): Promise<void> {
  const text = `The holder with the fencing token ${token} is told to stop, but may still be working while the next caller gets the lock. Only its writes with a guard are refused.`
  if (!(await confirm({ title: `Release ${labelOf(name)}?`, text, action: 'Release' }))) return
  const { released } = await call<{ released: boolean }>('POST', 'locks/release', {
    body: { name, id, fencingToken: token },
  })
  notify(released ? `Released ${labelOf(name)}.` : 'This holder had already lost or released the lock.')
}

export function LocksView(): VNode {
  const { data: permissions } = usePermissions()
  const mayRelease = ({ name }: Holding): boolean =>
    permissions !== undefined &&
    may(permissions, 'write', `locks/${name}/`) &&
    may(permissions, 'delete', `locks/${name}/`)
  const { run, isBusy, error } = useAction()
  const locks = (reload: () => void): Column<Holding>[] => [
    nameColumn('Lock', 'locks'),
    { title: 'Holder', kind: 'wide', cell: ({ id, value }) => <code>{excerpt(value ?? id)}</code> },
    { title: 'Process', cell: ({ process }) => process && `${excerpt(process.host)}, pid ${process.pid}` },
    { title: 'Asked at', cell: ({ process }) => process && <Time at={process.sinceMs} /> },
    { title: 'Fencing token', kind: 'number', cell: ({ token }) => token },
    {
      title: 'Permits',
      kind: 'number',
      cell: (lock) => `${count(lock.holders.length)} of ${count(lock.permits)}`,
    },
    { title: 'Waiting', kind: 'number', cell: ({ waiting }) => count(waiting) },
    EXPIRY,
    {
      title: 'Actions',
      kind: 'actions',
      cell: (row) =>
        mayRelease(row) && (
          <button
            aria-disabled={isBusy}
            onClick={() => run(`Releasing ${labelOf(row.name)}`, () => release(row).then(reload))}
          >
            Release…
          </button>
        ),
    },
  ]
  const services = (): Column<Instance>[] => [
    nameColumn('Service', 'services'),
    { title: 'Address', kind: 'wide', cell: ({ address }) => <code>{excerpt(address)}</code> },
    { title: 'Meta', cell: ({ meta }) => meta !== undefined && <code>{excerpt(meta)}</code> },
    EXPIRY,
  ]
  return (
    <>
      <NameList title="Locks" empty="No locks are held." load={loadLocks} columns={locks} error={error} />
      <NameList title="Services" empty="No services are registered." load={loadServices} columns={services} />
    </>
  )
}
