/** The frame of the console: navigation, the connection to the node, and the current view. */
import { type ComponentType, render, type VNode } from 'preact'
import { useEffect } from 'preact/hooks'
import { AuditView } from './audit.tsx'
import { BackupsView } from './backups.tsx'
import { CachesView } from './caches.tsx'
import { alarmOf } from './cluster/health.ts'
import { ClusterView } from './cluster/view.tsx'
import { KeysView } from './keys/view.tsx'
import { LimitsView } from './limits.tsx'
import { LocksView } from './locks.tsx'
import { SchedulesView } from './schedules.tsx'
import { AdminsOnly } from './shared/admins-only.tsx'
import { call, hasCode } from './shared/api.ts'
import { Empty, NeedsPlugin, Problem } from './shared/components.tsx'
import { Dialogs } from './shared/dialogs.tsx'
import { useLoad } from './shared/hooks.ts'
import { MembersContext, usePolledMembers } from './shared/members.ts'
import { href, useRoute } from './shared/route.ts'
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

const loadStatus = (signal: AbortSignal): Promise<NodeStatus> =>
  call('GET', 'status', { signal, timeoutMs: STATUS_TIMEOUT_MS })

/** Shows a view, or the reason why the user cannot see it. */
function ViewOrReason({ View, plugin, adminsOnly }: ViewEntry): VNode {
  const view = <View />
  const guarded = adminsOnly === undefined ? view : <AdminsOnly what={adminsOnly}>{view}</AdminsOnly>
  return plugin === undefined ? guarded : <NeedsPlugin name={plugin}>{guarded}</NeedsPlugin>
}

function Frame({ hasToken }: { readonly hasToken: boolean }): VNode {
  const { view } = useRoute()
  const current = VIEWS.find(({ id }) => id === view) ?? VIEWS[0]!
  const { data: status, error } = useLoad(loadStatus, [], STATUS_MS)
  // A token that may read no key gets no status, but may have other permissions.
  const isForbidden = hasCode(error, 'FORBIDDEN')
  const isDisconnected = hasCode(error, 'DISCONNECTED')
  const members = usePolledMembers(status, current.View === ClusterView)
  const alarm = status && !isDisconnected ? alarmOf(status, members.data ?? []) : undefined
  // With the key, each view gets its own `AdminsOnly`, which asks the node again.
  const content = <ViewOrReason key={current.id} {...current} />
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
        {hasToken && <button onClick={() => signOut()}>Sign out</button>}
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
        {isDisconnected && status ? (
          <p class="notice bad sticky" role="alert">
            <strong>Disconnected.</strong> {status.node} does not respond, so this page may be out of date.
            Reconnecting…
          </p>
        ) : (
          <Problem error={isForbidden ? undefined : error} />
        )}
        <MembersContext.Provider value={{ ...members, isDisconnected }}>
          {status || isForbidden ? content : !error && <Empty>Loading…</Empty>}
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
