/** The switch of a key whose value is a boolean. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { useAction } from '../shared/action.tsx'
import { Problem } from '../shared/components.tsx'
import { notify } from '../shared/dialogs.tsx'
import type { Entry } from './entry.ts'
import { labelOf } from './text.ts'
import { saveOf, useWrite } from './write.ts'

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
  const switching = `Switching ${labelOf(name)}`
  const write = useWrite(switching, entry)

  function show(result: Entry | undefined): void {
    setWritten(result)
    onWrite(result)
    notify(
      `${labelOf(name)} ${result === undefined ? 'has changed meanwhile, and was not switched' : `is now ${!isOn}`}.`,
    )
  }

  async function flip(): Promise<void> {
    if (!(await write(saveOf({ key: name, base: shown }, `${!isOn}`, 'keep'), show))) show(undefined)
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
        onClick={() => isDisabled || run(switching, flip)}
      >
        <span aria-hidden="true">{`${isOn}`}</span>
      </button>
      <Problem error={error} />
    </>
  )
}
