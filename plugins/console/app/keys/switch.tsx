/** The switch of a key whose value is a boolean. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { useAction } from '../shared/action.tsx'
import { Problem } from '../shared/components.tsx'
import { notify } from '../shared/dialogs.tsx'
import { editOf, type Entry, writeEntry } from './entry.ts'
import { labelOf } from './text.ts'

interface SwitchProps {
  readonly name: string
  readonly entry: Entry
  readonly isDisabled?: boolean
  /** Called after each attempt to write, with the new entry; with undefined after a conflict. */
  readonly onWrite: (entry: Entry | undefined) => void
}

export function Switch({ name, entry, isDisabled = false, onWrite }: SwitchProps): VNode {
  // Until `entry` is loaded again, a further click must begin at the revision of the previous one.
  const [written, setWritten] = useState<Entry>()
  const shown = written !== undefined && written.revision > entry.revision ? written : entry
  const isOn = shown.value === true
  const { run, isBusy, error } = useAction()

  async function flip(): Promise<void> {
    const result = await writeEntry(name, editOf(shown, `${!isOn}`, 'keep'), shown.revision)
    setWritten(result)
    onWrite(result)
    notify(
      `${labelOf(name)} ${result === undefined ? 'has changed meanwhile, and was not switched' : `is now ${!isOn}`}.`,
    )
  }

  return (
    <>
      <button
        type="button"
        class="switch mono"
        role="switch"
        aria-label={labelOf(name)}
        aria-checked={isOn}
        aria-disabled={isDisabled || isBusy}
        onClick={() => isDisabled || run(`Switching ${labelOf(name)}`, flip)}
      >
        <span aria-hidden="true">{`${isOn}`}</span>
      </button>
      <Problem error={error} />
    </>
  )
}
