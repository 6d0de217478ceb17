/** The components that all views share. */
import type { ComponentChildren, VNode } from 'preact'
import { ApiError } from './api.ts'
import { localTime, sentence, zoneAt } from './format.ts'
import type { Loaded } from './hooks.ts'
import { useStatus } from './status.ts'

interface Parent {
  readonly children?: ComponentChildren
}

export function Panel(
  props: Parent & { readonly title: string; readonly actions?: ComponentChildren },
): VNode {
  return (
    <section class="panel" aria-label={props.title}>
      <div class="panel-head">
        <h2>{props.title}</h2>
        {props.actions}
      </div>
      {props.children}
    </section>
  )
}

export const Empty = ({ children }: Parent): VNode => (
  <p class="empty" role="status">
    {children}
  </p>
)

const HEADINGS: Readonly<Record<string, string>> = { FORBIDDEN: 'Forbidden.', DISCONNECTED: 'Disconnected.' }

/** Shows an error, if there is one. A sticky one stays in view above a long table. */
export function Problem({
  error,
  isSticky,
}: {
  readonly error: Error | undefined
  readonly isSticky?: boolean
}): VNode | null {
  if (error === undefined) return null
  const { code = '', outcome } = error instanceof ApiError ? error : {}
  return (
    <p class={`notice bad ${isSticky ? 'sticky' : ''}`} role="alert">
      <strong>{HEADINGS[code] ?? 'Failed.'}</strong> {sentence(error.message)}
      {outcome === 'unknown' && ' If the request was a change, it may have been applied.'}
    </p>
  )
}

interface ShowProps<T> {
  readonly of: Loaded<T>
  /** Completes "Loading …". */
  readonly what: string
  /** Shown instead of an empty array. */
  readonly empty?: ComponentChildren
  readonly children: (data: T) => ComponentChildren
}

/** Shows loaded data, or why there is none. */
export function Show<T>({ of: { data, error }, what, empty, children }: ShowProps<T>): VNode {
  if (data === undefined) return error ? <Problem error={error} /> : <Empty>Loading {what}…</Empty>
  const isEmpty = empty !== undefined && Array.isArray(data) && data.length === 0
  // The frame reports a lost connection, once for all panels.
  const isReported = error instanceof ApiError && error.code === 'DISCONNECTED'
  return (
    <>
      <Problem error={isReported ? undefined : error} />
      {isEmpty ? <Empty>{empty}</Empty> : children(data)}
    </>
  )
}

/** Shows its children if the plugin is on, and otherwise the line of config that turns it on. */
export function NeedsPlugin({ name, children }: Parent & { readonly name: string }): VNode {
  const status = useStatus()
  if (status === undefined || status.plugins.includes(name)) return <>{children}</>
  return (
    <div class="panel empty" role="status">
      <p>
        The plugin <code>{name}</code> is off on {status.node}. To turn it on, add this to the config:
      </p>
      <pre>{`plugins: { ${name.includes('-') ? `'${name}'` : name}: true }`}</pre>
    </div>
  )
}

export interface Column<Row> {
  readonly title: string
  readonly cell: (row: Row) => ComponentChildren
  /** `number` aligns to the right; `wide` takes two cells of a block; `actions` has no visible title. */
  readonly kind?: 'number' | 'wide' | 'actions'
}

interface TableProps<Row> {
  readonly label: string
  readonly columns: readonly Column<Row>[]
  readonly rows: readonly Row[]
  readonly rowKey: (row: Row, at: number) => string | number
  /** Shown instead of a table without rows. */
  readonly empty?: string
}

/** On a phone or a tablet each row becomes a block of labelled cells. */
export function Table<Row>({ label, columns, rows, rowKey, empty }: TableProps<Row>): VNode {
  if (empty !== undefined && rows.length === 0) return <Empty>{empty}</Empty>
  return (
    <table class="rows" aria-label={label}>
      <thead>
        <tr>
          {columns.map(({ title, kind }) => (
            <th scope="col" class={kind}>
              <span class={kind === 'actions' ? 'unseen' : undefined}>{title}</span>
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row, at) => (
          <tr key={rowKey(row, at)}>
            {columns.map(({ title, cell, kind }) => (
              <td class={kind} data-title={title}>
                {cell(row)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  )
}

export const Field = ({ label, children }: Parent & { readonly label: string }): VNode => (
  <label class="field">
    <span>{label}</span>
    {children}
  </label>
)

export const Badge = ({
  tone,
  children,
}: Parent & { readonly tone?: 'good' | 'warn' | 'bad' | undefined }): VNode => (
  <span class={`badge ${tone ?? ''}`}>{children}</span>
)

export function Time({ at }: { readonly at: string | number }): VNode {
  const utc = new Date(at).toISOString()
  return (
    <time dateTime={utc} title={utc}>
      <span>{localTime(at)}</span> <span class="zone">{zoneAt(at)}</span>
    </time>
  )
}
