/** The backups that the node finds: create, verify, download and restore. */
import type { VNode } from 'preact'
import { useEffect, useMemo, useState } from 'preact/hooks'
import { labelOf } from './keys/text.ts'
import { useAction } from './shared/action.tsx'
import { call, request } from './shared/api.ts'
import { Badge, type Column, Field, Panel, Problem, Show, Table, Time } from './shared/components.tsx'
import { confirm, notify } from './shared/dialogs.tsx'
import { bytes, count, localTime, zoneAt } from './shared/format.ts'
import { useLoad } from './shared/hooks.ts'
import { MemberLink, OtherMembers } from './shared/member-links.tsx'
import { href } from './shared/route.ts'
import { useStatus } from './shared/status.ts'

const REFRESH_MS = 30_000
/** The node's own limit: the duration grows with the number of keys. */
const timeoutMs = 86_400_000

interface Backup {
  readonly name: string
  readonly sizeBytes: number
  readonly createdAt: string
  readonly keys: number | null
  readonly node: string | null
  readonly cluster: string | null
  readonly isEncrypted: boolean
  readonly problem: string | null
}

/** What a restore has done, or what its dry run would do. */
interface Report extends Readonly<
  Record<'restored' | 'added' | 'changed' | 'removed' | 'expired' | 'revision', number>
> {
  readonly leftOut?: readonly { readonly plugin: string; readonly message: string }[]
  readonly resumedSchedules?: readonly string[]
  readonly pausedSchedules?: readonly string[]
}

const pathOf = ({ name }: Backup): string => `backups/${encodeURIComponent(name)}`

async function create(): Promise<void> {
  notify(`Created ${(await call<Backup>('POST', 'backups', { body: {}, timeoutMs })).name}.`)
}

async function verify(backup: Backup): Promise<void> {
  const { problem } = await call<Pick<Backup, 'problem'>>('GET', `${pathOf(backup)}/verify`, { timeoutMs })
  notify(`${backup.name} is ${problem === null ? 'intact' : 'damaged'}.`)
}

/** A plain link could not send the token. */
async function download(backup: Backup): Promise<void> {
  const url = URL.createObjectURL(await (await request('GET', pathOf(backup), { timeoutMs })).blob())
  Object.assign(document.createElement('a'), { href: url, download: backup.name }).click()
  URL.revokeObjectURL(url)
}

function Changes({ plan, prefix }: { readonly plan: Report; readonly prefix: string }): VNode {
  const { restored, added, changed, removed, expired } = plan
  if (added + changed + removed > 0)
    return (
      <strong>{`Keys: ${count(added)} added, ${count(changed)} changed, ${count(removed)} deleted.`}</strong>
    )
  const isUnknown = prefix !== '' && restored + expired === 0
  return (
    <p class="notice warn">
      <strong>No key would change.</strong>
      {isUnknown && ' Neither the backup nor the store has a key with this prefix. Is it mistyped?'}
    </p>
  )
}

const SCHEDULES_SHOWN = 10

const schedulesNotice = (title: string, names: readonly string[] = []): VNode | false =>
  names.length > 0 && (
    <p class="notice warn">
      <strong>{title}</strong> {names.slice(0, SCHEDULES_SHOWN).map(labelOf).join(', ')}
      {names.length > SCHEDULES_SHOWN && ` and ${count(names.length - SCHEDULES_SHOWN)} more`}.
    </p>
  )

/** @param signal ends the dry run, but not a restore that the user has confirmed. */
async function restore(
  backup: Backup,
  prefix: string,
  signal: AbortSignal,
  setProgress: (text: string) => void,
): Promise<void> {
  const path = `${pathOf(backup)}/restore`
  const body = prefix === '' ? {} : { prefix }
  setProgress('Comparing the backup with the store…')
  const plan = await call<Report>('POST', path, { body: { ...body, dryRun: true }, timeoutMs, signal }).catch(
    (error: unknown) => (signal.aborted ? undefined : Promise.reject(error)),
  )
  if (plan === undefined) return
  const text = (
    <div class="stack">
      <p>
        {prefix === '' ? (
          'All keys of the cluster'
        ) : (
          <>
            The keys that start with <code>{labelOf(prefix)}</code>
          </>
        )}{' '}
        are replaced with those of <code>{backup.name}</code>. Changes since then are lost.
      </p>
      <Changes plan={plan} prefix={prefix} />
      {prefix === '' && (
        <p class="notice warn">
          <strong>Locks, rate limits and caches are reset.</strong> Holders lose their locks, limits forget
          the calls since the backup, and caches are emptied.
        </p>
      )}
      {schedulesNotice('These paused schedules are resumed:', plan.resumedSchedules)}
      {schedulesNotice('These schedules are paused again:', plan.pausedSchedules)}
      {plan.expired > 0 && <p class="muted">Left out because they have expired: {count(plan.expired)}.</p>}
      {plan.leftOut?.map(({ plugin, message }) => (
        <p class="muted">
          Left out, of the plugin {plugin}: {message}
        </p>
      ))}
    </div>
  )
  const title = `Restore the backup of ${localTime(backup.createdAt)} ${zoneAt(backup.createdAt)}?`
  if (!(await confirm({ title, text, action: 'Restore' }))) return
  setProgress('Restoring the backup…')
  const { revision, restored, removed } = await call<Report>('POST', path, { body, timeoutMs })
  notify(restored + removed === 0 ? 'The restore has changed no key.' : `Restored at revision ${revision}.`)
}

/** The page cannot tell whether members share a directory: equal paths may be on different machines. */
const othersLabel = (place = ''): string =>
  place.startsWith('s3://')
    ? 'Members with the same bucket list the same backups. Other members:'
    : 'Members that do not share this backup destination list their own backups. Other members:'

export function BackupsView(): VNode {
  const status = useStatus()
  const { place, next } = (status?.reports['backup'] ?? {}) as { place?: string; next?: string }
  const list = useLoad((signal) => call<Backup[]>('GET', 'backups', { signal, timeoutMs }), [], REFRESH_MS)
  const { run, isBusy, error } = useAction()
  const [progress, setProgress] = useState('')
  const [prefix, setPrefix] = useState('')
  const closed = useMemo(() => new AbortController(), [])
  useEffect(() => () => closed.abort(), [])
  const button = (label: string, title: string, work: () => Promise<void>, style?: string): VNode => (
    <button
      class={style}
      aria-disabled={isBusy}
      onClick={() => run(title, () => (setProgress(`${title}…`), work().finally(list.reload)))}
    >
      {label}
    </button>
  )
  const columns: Column<Backup>[] = [
    {
      title: 'Backup',
      kind: 'wide',
      cell: ({ name, isEncrypted, cluster, problem }) => (
        <>
          <code>{name}</code> {isEncrypted && <Badge>encrypted</Badge>}{' '}
          {cluster !== null && status && cluster !== status.cluster.id && (
            <Badge tone="warn">another cluster</Badge>
          )}
          {problem !== null && (
            <p>
              <Badge tone="bad">unusable</Badge> {problem}
            </p>
          )}
        </>
      ),
    },
    { title: 'Created', cell: ({ createdAt }) => <Time at={createdAt} /> },
    {
      title: 'By node',
      // A node of another cluster may have the name of a member.
      cell: ({ node, cluster }) =>
        node !== null && cluster === status?.cluster.id ? (
          <MemberLink name={node} to={href('backups')} />
        ) : (
          node
        ),
    },
    { title: 'Keys', kind: 'number', cell: ({ keys }) => keys !== null && count(keys) },
    { title: 'Size', kind: 'number', cell: ({ sizeBytes }) => bytes(sizeBytes) },
    {
      title: 'Actions',
      kind: 'actions',
      cell: (backup) => (
        <>
          {button('Verify', `Verifying ${backup.name}`, () => verify(backup))}{' '}
          {button('Download', `Downloading ${backup.name}`, () => download(backup))}{' '}
          {button('Restore…', `Restoring ${backup.name}`, () =>
            restore(backup, prefix, closed.signal, setProgress),
          )}
        </>
      ),
    },
  ]
  return (
    <Panel
      title="Backups"
      actions={list.data && button('Create backup', 'Creating a backup', create, 'primary')}
    >
      <Problem error={error} isSticky />
      {list.data && (status || isBusy) && (
        <p class="muted" role="status">
          {isBusy ? (
            `${progress} Keep this tab open.`
          ) : (
            <>
              {status?.node} keeps backups in <code>{place}</code>.{' '}
              {next ? (
                <>
                  The next is due at <Time at={next} />.
                </>
              ) : (
                'None is scheduled.'
              )}
            </>
          )}
        </p>
      )}
      {list.data && <OtherMembers label={othersLabel(place)} to={href('backups')} />}
      <Show of={list} what="backups" empty="There are no backups.">
        {(backups) => (
          <>
            <Field label="Restore only keys that start with">
              <input
                class="mono"
                placeholder="all keys"
                value={prefix}
                onInput={({ currentTarget }) => setPrefix(currentTarget.value)}
              />
            </Field>
            <Table label="Backups" columns={columns} rows={backups} rowKey={({ name }) => name} />
          </>
        )}
      </Show>
    </Panel>
  )
}
