/** The frame of the console: navigation, the connection to the node, and the current view. */
import { type ComponentType, render, type VNode } from 'preact'
import { useEffect, useMemo } from 'preact/hooks'
import type { Permissions } from '../keys-api.ts'
import { AuditView } from './audit.tsx'
import { BackupsView } from './backups.tsx'
import { CachesView } from './caches.tsx'
import { alarmOf } from './cluster/health.ts'
import { ClusterView } from './cluster/view.tsx'
import { KeysView } from './keys/view.tsx'
import { LimitsView } from './limits.tsx'
import { LocksView } from './locks.tsx'
import { SchedulesView } from './schedules.tsx'
import { endOutages, Failures } from './shared/action.tsx'
import { AdminsOnly } from './shared/admins-only.tsx'
import { call, hasCode } from './shared/api.ts'
import { Empty, NeedsPlugin, Problem } from './shared/components.tsx'
import { Dialogs } from './shared/dialogs.tsx'
import { useLoad } from './shared/hooks.ts'
import { OtherMembers } from './shared/member-links.tsx'
import { MembersContext, usePolledMembers } from './shared/members.ts'
import { href, navigate, useRoute } from './shared/route.ts'
import { session, signOut } from './shared/session.ts'
import { type NodeStatus, StatusContext } from './shared/status.ts'
import { SignIn } from './sign-in.tsx'
import { SecretDialog } from './tokens/secret.tsx'
import { TokensView } from './tokens/view.tsx'

interface ViewEntry {
  readonly id: string
  readonly title: string
  readonly View: ComponentType
  /** The plugin that must be on for this view. */
  readonly plugin?: string
  /** Set if the view is only for admins. Names what the view shows, as in "Only a token … can see backups". */
  readonly adminsOnly?: string
}

const VIEWS: readonly ViewEntry[] = [
  { id: 'cluster', title: 'Cluster', View: ClusterView },
  { id: 'keys', title: 'Keys', View: KeysView },
  { id: 'locks', title: 'Locks', View: LocksView, plugin: 'coordination' },
  { id: 'schedules', title: 'Schedules', View: SchedulesView, plugin: 'coordination' },
  { id: 'limits', title: 'Rate limits', View: LimitsView, plugin: 'coordination' },
  { id: 'caches', title: 'Caches', View: CachesView, plugin: 'cache' },
  { id: 'tokens', title: 'Tokens', View: TokensView, plugin: 'auth', adminsOnly: 'tokens' },
  { id: 'backups', title: 'Backups', View: BackupsView, plugin: 'backup', adminsOnly: 'backups' },
  { id: 'audit', title: 'Audit', View: AuditView, plugin: 'audit-log', adminsOnly: 'the audit log' },
]

const STATUS_MS = 1000
const STATUS_TIMEOUT_MS = 4000

/**
 * Returns the function that polls the node's status. A token that may read no key gets no status, but may have other
 * permissions. The node writes each refusal to its audit log, so after the first one the function polls the token's
 * rights instead. That way the page still notices when the token is revoked, or when the node is away.
 */
function statusLoader(): (signal: AbortSignal) => Promise<{ readonly status: NodeStatus | undefined }> {
  /** The prefixes that the token could read when the status was refused. */
  let refusedFor: string | undefined
  return async (signal) => {
    const options = { signal, timeoutMs: STATUS_TIMEOUT_MS }
    const startMs = performance.now()
    const readable = async (): Promise<string> =>
      JSON.stringify((await call<Permissions>('GET', 'console/rights', options)).read)
    let status: NodeStatus | undefined
    if (refusedFor === undefined || refusedFor !== (await readable())) {
      try {
        status = await call<NodeStatus>('GET', 'status', options)
        refusedFor = undefined
      } catch (error) {
        if (!hasCode(error, 'FORBIDDEN')) throw error
        refusedFor = await readable()
      }
    }
    if (status?.cluster.leader !== null) endOutages(startMs)
    return { status }
  }
}

/** Shows a view, or the reason why the user cannot see it. */
function ViewOrReason({ View, plugin, adminsOnly }: ViewEntry): VNode {
  const view = <View />
  const guarded = adminsOnly === undefined ? view : <AdminsOnly what={adminsOnly}>{view}</AdminsOnly>
  return plugin === undefined ? guarded : <NeedsPlugin name={plugin}>{guarded}</NeedsPlugin>
}

function Frame({ hasToken }: { readonly hasToken: boolean }): VNode {
  const { view } = useRoute()
  const current = VIEWS.find(({ id }) => id === view) ?? VIEWS[0]!
  const { data, error } = useLoad(useMemo(statusLoader, []), [], STATUS_MS)
  const status = data?.status
  const isDisconnected = hasCode(error, 'DISCONNECTED')
  const members = usePolledMembers(status, current.View === ClusterView)
  const alarm = status && !isDisconnected ? alarmOf(status, members.data ?? []) : undefined
  // With the key, each view gets its own `AdminsOnly`, which asks the node again.
  const content = <ViewOrReason key={current.id} {...current} />
  const leave = (): void => {
    signOut()
    // The route may name a key or a search, which the next user should not see.
    navigate(current.id, {}, { replace: true })
  }
  useEffect(() => void (document.title = `${current.title} · Concord`), [current])
  return (
    <StatusContext.Provider value={status}>
      <header>
        <span class="brand">Concord</span>
        <nav aria-label="Views">
          {VIEWS.map(({ id, title }) => (
            <a href={href(id)} aria-current={id === current.id ? 'page' : undefined}>
              {title}
            </a>
          ))}
        </nav>
        {status && (
          <span class={`served-by ${isDisconnected ? 'bad' : (alarm?.tone ?? 'good')}`}>{status.node}</span>
        )}
        {hasToken && <button onClick={leave}>Sign out</button>}
      </header>
      <aside class="health" aria-label="Health" aria-live="polite">
        {alarm && (
          <p class={alarm.tone}>
            <strong>{alarm.title}</strong> {alarm.text}
          </p>
        )}
      </aside>
      <main>
        <h1 class="unseen">{current.title}</h1>
        <MembersContext.Provider value={{ ...members, isDisconnected }}>
          {isDisconnected && status ? (
            <div class="notice bad sticky" role="alert">
              <strong>Disconnected.</strong> {status.node} does not respond, so this page may be out of date.
              Reconnecting…
              <OtherMembers label="Other members:" to={href(current.id)} />
            </div>
          ) : (
            <Problem error={error} />
          )}
          <Failures />
          {data ? content : !error && <Empty>Loading…</Empty>}
        </MembersContext.Provider>
        <Dialogs />
      </main>
    </StatusContext.Provider>
  )
}

function App(): VNode {
  const { token, isSignedOut, refusal } = session.use()
  // Signing out removes the frame, and with it all data that the token could read.
  if (isSignedOut !== true) return <Frame hasToken={token !== undefined} />
  return (
    <>
      <header>
        <span class="brand">Concord</span>
      </header>
      <main>
        <SignIn refusal={refusal} />
      </main>
    </>
  )
}

render(
  <>
    <App />
    <SecretDialog />
  </>,
  document.querySelector('#app')!,
)
