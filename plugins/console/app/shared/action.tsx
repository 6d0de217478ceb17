/**
 * Runs what the user has asked for, such as a save, and makes sure that the user learns of a failure.
 *
 * The component that has started an action shows its error. The frame shows the failure instead if the user has left
 * that component meanwhile, or if the error describes an outage that has ended.
 */
import type { VNode } from 'preact'
import { useLayoutEffect, useMemo, useState } from 'preact/hooks'
import { ApiError, mayBeApplied } from './api.ts'
import { notify } from './dialogs.tsx'
import { sentence } from './format.ts'
import { session } from './session.ts'
import { PageState } from './state.ts'

const MAX_FAILURES = 5
const OUTAGE_CODES = /^(?:DISCONNECTED|STOPPED|NOT_READY|NO_LEADER|LEADERSHIP_LOST|CONNECTION_LOST|TIMEOUT)$/

interface Failure {
  readonly title: string
  readonly error: Error
  readonly atMs: number
  /** Stands for the component that has started the action. Undefined if the user had left it before the failure. */
  readonly owner: object | undefined
  /** The error describes an outage, and the node has served since. */
  readonly isOver?: true
}

const failures = new PageState<readonly Failure[]>([])

const forget = (test: (failure: Failure) => boolean): void =>
  failures.set(failures.value.filter((failure) => !test(failure)))

/** Removes the failure of the action with this title, if there is one. */
export const dismiss = (title: string): void => forget((failure) => failure.title === title)

/** Notes that the node was serving at this time of `performance.now()`. */
export function endOutages(servedAtMs: number): void {
  const hasEnded = ({ error, atMs, isOver }: Failure): boolean =>
    !isOver && atMs < servedAtMs && error instanceof ApiError && OUTAGE_CODES.test(error.code)
  if (failures.value.some(hasEnded))
    failures.set(
      failures.value.map((failure) => (hasEnded(failure) ? { ...failure, isOver: true } : failure)),
    )
}

// The node may answer before the second click of a double click, which would then repeat or undo the first. So that
// click does nothing, and neither does Enter while it is held down. Only the buttons of a pager count every click.
function ignoreRepeat(event: MouseEvent | KeyboardEvent): void {
  const isRepeat = event instanceof KeyboardEvent ? event.repeat && event.key === 'Enter' : event.detail > 1
  if (!isRepeat || !(event.target as Element).closest('button:not(.pager *)')) return
  event.preventDefault()
  event.stopPropagation()
}
document.addEventListener('click', ignoreRepeat, { capture: true })
document.addEventListener('keydown', ignoreRepeat, { capture: true })

/** A write was not made, because the key had changed. The user may insist, or a busy key could never be written. */
export class Overtaken extends Error {
  /** The label of the button that insists. */
  readonly label: string
  /** Makes the write whatever the key holds. */
  readonly force: () => Promise<void>

  /** @param done completes "The key … was not …". */
  constructor(done: string, label: string, force: () => Promise<void>) {
    super(`The key has changed meanwhile, and was not ${done}.`)
    this.label = label
    this.force = force
  }
}

/**
 * Removes the buttons that insist, and their errors. Such a button writes without a further question, so it must not
 * stay once the user has turned to something else.
 */
export const dismissOvertaken = (): void =>
  forget(({ error, owner }) => error instanceof Overtaken && owner !== undefined)

export interface Action {
  /**
   * Starts `work`, unless the previous work is still in progress.
   *
   * @param title names the action in other views, such as "Revoking deploy".
   */
  readonly run: (title: string, work: () => Promise<unknown>) => void
  readonly isBusy: boolean
  /** The error of the last work. */
  readonly error: Error | undefined
  /** The button that insists, if that error is `Overtaken`. */
  readonly anyway: VNode | undefined
}

export function useAction(): Action {
  const [isBusy, setBusy] = useState(false)
  const owner = useMemo(() => ({ isRunning: false, isShown: true }), [])
  useLayoutEffect(
    () => () => {
      owner.isShown = false
      forget((failure) => failure.owner === owner)
    },
    [],
  )

  function report(title: string, error: Error): void {
    if (session.value.isSignedOut) return
    // Clear the page's notice. If it reported an earlier success, the user would think that this work succeeded.
    notify('')
    const failure = { title, error, atMs: performance.now(), owner: owner.isShown ? owner : undefined }
    failures.set([...failures.value, failure].slice(-MAX_FAILURES))
  }

  function run(title: string, work: () => Promise<unknown>): void {
    if (owner.isRunning) return
    owner.isRunning = true
    setBusy(true)
    forget((failure) => failure.owner === owner || failure.title === title)
    dismissOvertaken()
    void work()
      .catch((error: Error) => report(title, error))
      .finally(() => {
        owner.isRunning = false
        setBusy(false)
      })
  }

  const { title, error } = failures.use().find((failure) => failure.owner === owner && !failure.isOver) ?? {}
  const anyway =
    error instanceof Overtaken ? (
      <button type="button" class="danger" onClick={() => run(title!, error.force)}>
        {error.label}
      </button>
    ) : undefined
  return { run, isBusy, error, anyway }
}

function textOf({ error, isOver }: Failure): string {
  if (isOver) return `was interrupted, and ${mayBeApplied(error) ? 'may have been' : 'was not'} applied.`
  return `has failed. ${sentence(error.message)}${mayBeApplied(error) ? ' It may have been applied.' : ''}`
}

/** The failures that no component shows. They stay until the user dismisses them, tries again or signs out. */
export function Failures(): VNode {
  useLayoutEffect(() => () => failures.set([]), [])
  const shown = failures.use().filter(({ owner, isOver }) => owner === undefined || isOver)
  return (
    <>
      {shown.map((failure) => (
        <div key={failure.atMs} class={`notice sticky failure ${failure.isOver ? 'warn' : 'bad'}`}>
          {/* An owner has already announced the failure. */}
          <p role={failure.owner === undefined ? 'alert' : 'status'}>
            <strong>{failure.title}</strong> {textOf(failure)}
          </p>
          <button onClick={() => dismiss(failure.title)}>Dismiss</button>
        </div>
      ))}
    </>
  )
}
