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
import { call, hasCode } from './shared/api.ts'
import { Empty, Problem } from './shared/components.tsx'
import { Dialogs } from './shared/dialogs.tsx'
import { useLoad } from './shared/hooks.ts'
import { MembersContext, usePolledMembers } from './shared/members.ts'
import { href, useRoute } from './shared/route.ts'
import { session, signOut } from './shared/session.ts'
import { type NodeStatus, StatusContext } from './shared/status.ts'
import { SignIn } from './sign-in.tsx'
import { SecretDialog } from './tokens/secret.tsx'
import { TokensView } from './tokens/view.tsx'

const VIEWS: readonly { readonly id: string; readonly title: string; readonly View: ComponentType }[] = [
  { id: 'cluster', title: 'Cluster', View: ClusterView },
  { id: 'keys', title: 'Keys', View: KeysView },
  { id: 'locks', title: 'Locks', View: LocksView },
  { id: 'schedules', title: 'Schedules', View: SchedulesView },
  { id: 'limits', title: 'Rate limits', View: LimitsView },
  { id: 'caches', title: 'Caches', View: CachesView },
  { id: 'tokens', title: 'Tokens', View: TokensView },
  { id: 'backups', title: 'Backups', View: BackupsView },
  { id: 'audit', title: 'Audit', View: AuditView },
]

const STATUS_MS = 1000
const STATUS_TIMEOUT_MS = 4000

const loadStatus = (signal: AbortSignal): Promise<NodeStatus> =>
  call('GET', 'status', { signal, timeoutMs: STATUS_TIMEOUT_MS })

function Frame({ hasToken }: { readonly hasToken: boolean }): VNode {
  const { view } = useRoute()
  const current = VIEWS.find(({ id }) => id === view) ?? VIEWS[0]!
  const { data: status, error } = useLoad(loadStatus, [], STATUS_MS)
  // A token that may read no key gets no status, but may have other permissions.
  const isForbidden = hasCode(error, 'FORBIDDEN')
  const isDisconnected = hasCode(error, 'DISCONNECTED')
  const members = usePolledMembers(status, current.View === ClusterView)
  const alarm = status && !isDisconnected ? alarmOf(status, members.data ?? []) : undefined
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
          {status || isForbidden ? <current.View /> : !error && <Empty>Loading…</Empty>}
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
