/** The form that creates, changes and deletes a key. It follows the stored value until the user edits it. */
import type { VNode } from 'preact'
import { useLayoutEffect, useMemo, useState } from 'preact/hooks'
import type { Permissions } from '../../keys-api.ts'
import { dismiss, Overtaken, useAction } from '../shared/action.tsx'
import { mayBeApplied } from '../shared/api.ts'
import { Field, Problem } from '../shared/components.tsx'
import { confirm, notify } from '../shared/dialogs.tsx'
import { Difference } from './difference.tsx'
import { type Draft, draftOf, useDraft } from './draft.ts'
import {
  ABSENT,
  deleteEntry,
  type Edit,
  editOf,
  type Entry,
  expiryText,
  isResultOf,
  writeEntry,
} from './entry.ts'
import { forbidden, may } from './permissions.ts'
import { Switch } from './switch.tsx'
import { type Format, FORMATS, guessFormat, jsonOf, labelOf, quoted } from './text.ts'

const rowsFor = (text: string): number => Math.max(4, text.split('\n', 18).length)

/** The TTL that gives a key the expiry that the form shows, whatever expiry the key has by now. */
function ttlOf({ base: { expiresAt }, expiry, seconds }: Draft): number | null {
  if (expiry === 'after') return Number(seconds)
  if (expiry === 'never' || expiresAt === undefined) return null
  const leftMs = expiresAt - Date.now()
  if (leftMs <= 0) throw new Error('The earlier time of expiry has passed. Choose another under Expires.')
  return leftMs / 1000
}

interface EditorProps {
  readonly name: string
  /** The user is still choosing the name, so `entry` was not read from the store. */
  readonly isNew?: boolean
  readonly entry: Entry
  readonly permissions: Permissions
  /** Called after each attempt to write, with the new entry; with undefined after a conflict. */
  readonly onWrite: (entry: Entry | undefined) => void
}

export function Editor({ name, isNew = false, entry, permissions, onWrite }: EditorProps): VNode {
  const [edited, setDraft] = useDraft(isNew ? undefined : name)
  const stored = useMemo(() => draftOf(name, entry), [name, entry.revision])
  const draft = edited ?? stored
  const format = draft.format ?? guessFormat(draft.text)
  const { run, isBusy, error, anyway } = useAction()
  const mayWrite = may(permissions, 'write', name)
  const hasTtl = draft.base.expiresAt !== undefined
  const label = <code>{labelOf(name)}</code>
  const saving = `Saving ${labelOf(name)}`
  // The watch may report the user's own write before its response arrives.
  const [isWriting, setWriting] = useState(false)
  const hasConflict = draft.base.revision !== entry.revision && !isWriting
  const isUnchanged = edited === undefined && entry.revision > 0

  function edit(fields: Partial<Draft>): void {
    // "Overwrite anyway" would write the draft as it was before this change.
    if (anyway) dismiss(saving)
    setDraft({ ...draft, ...fields, isAsSent: false })
  }

  function discard(): void {
    dismiss(saving)
    setDraft(undefined)
  }

  // A save whose response was lost may show up much later, for example when the node is back.
  useLayoutEffect(() => {
    if (!hasConflict || draft.unconfirmed === undefined || !isResultOf(draft.unconfirmed, entry)) return
    dismiss(saving)
    setDraft(draft.isAsSent ? undefined : { ...draft, base: entry, unconfirmed: undefined })
    notify(`Saved as revision ${entry.revision}.`)
  }, [hasConflict, draft.unconfirmed, entry.revision])

  /** Resolves with false after a conflict. */
  async function write(ttl: Edit['ttl'], ifRevision: number | null): Promise<boolean> {
    if (!mayWrite) throw forbidden(`write the key ${quoted(name)}`)
    const sent = editOf(draft.base, jsonOf(draft.text, format), ttl)
    const written = await writeEntry(name, sent, ifRevision).catch((failure: unknown) => {
      if (mayBeApplied(failure)) setDraft({ ...draft, unconfirmed: sent, isAsSent: true })
      throw failure
    })
    onWrite(written)
    if (written === undefined) return false
    setDraft(undefined)
    notify(`Saved as revision ${written.revision}.`)
    return true
  }

  async function save(): Promise<void> {
    setWriting(!hasConflict)
    const ttl = draft.expiry === 'keep' ? 'keep' : ttlOf(draft)
    if (await write(ttl, draft.base.revision).finally(() => setWriting(false))) return
    if (isNew) throw new Error(`The key ${labelOf(name)} exists already.`)
    notify('Not saved: the key has changed.')
  }

  async function overwrite(ifRevision: number | null): Promise<void> {
    if (!(await write(ttlOf(draft), ifRevision)))
      throw new Overtaken('saved', 'Overwrite anyway', () => overwrite(null))
  }

  async function askToOverwrite(): Promise<void> {
    const { json, expiresAt } = editOf(draft.base, jsonOf(draft.text, format), ttlOf(draft))
    const text = (
      <div class="stack">
        <p>Your edit replaces the other change of {label}:</p>
        <Difference before={entry.value} after={JSON.parse(json)} />
        <p>
          Afterwards the key <strong>{expiryText(expiresAt)}</strong>.
          {entry.revision > 0 && ` At present it ${expiryText(entry.expiresAt)}.`}
        </p>
      </div>
    )
    if (await confirm({ title: 'Overwrite the other change?', text, action: 'Overwrite' }))
      await overwrite(entry.revision)
  }

  async function remove(ifRevision: number | null): Promise<void> {
    const isDeleted = await deleteEntry(name, ifRevision)
    onWrite(isDeleted ? ABSENT : undefined)
    if (!isDeleted) throw new Overtaken('deleted', 'Delete anyway', () => remove(null))
    setDraft(undefined)
    notify('Deleted.')
  }

  async function askToRemove(): Promise<void> {
    const text = <p>{label} can be brought back from its history, for as long as that is kept.</p>
    if (await confirm({ title: 'Delete this key?', text, action: 'Delete' })) await remove(entry.revision)
  }

  const submit = (event: Event): void => {
    event.preventDefault()
    if (!isUnchanged) run(saving, save)
  }
  const deleteButton = entry.revision > 0 && may(permissions, 'delete', name) && (
    <button
      type="button"
      class="danger last"
      aria-disabled={isBusy}
      onClick={() => run(`Deleting ${labelOf(name)}`, askToRemove)}
    >
      Delete…
    </button>
  )
  const problem = (
    <>
      <Problem error={error ?? entry.refusal} />
      {anyway && <div class="toolbar">{anyway}</div>}
    </>
  )
  if (entry.refusal) {
    return (
      <div class="editor">
        {problem}
        {deleteButton && <div class="toolbar">{deleteButton}</div>}
      </div>
    )
  }
  // The name of a new key may still become one that the token may write.
  if (!mayWrite && !isNew) {
    return (
      <div class="editor">
        {entry.revision > 0 && (
          <Field label="Value">
            <textarea rows={rowsFor(stored.text)} readOnly value={stored.text} />
          </Field>
        )}
        {problem}
        <div class="toolbar">
          <span class="muted">The token may not write this key.</span>
          {deleteButton}
        </div>
      </div>
    )
  }
  return (
    <form id="editor" class="editor" onSubmit={submit}>
      {typeof entry.value === 'boolean' && (
        <Switch name={name} entry={entry} isDisabled={edited !== undefined} onWrite={onWrite} />
      )}
      <Field label="Value">
        <textarea
          rows={rowsFor(draft.text)}
          spellcheck={false}
          autocapitalize="off"
          readOnly={isWriting}
          value={draft.text}
          onInput={({ currentTarget }) => edit({ text: currentTarget.value })}
        />
      </Field>
      <div class="toolbar">
        <Field label="Type">
          <select
            value={format}
            onChange={({ currentTarget }) => edit({ format: currentTarget.value as Format })}
          >
            {Object.entries(FORMATS).map(([value, title]) => (
              <option value={value}>{title}</option>
            ))}
          </select>
        </Field>
        <Field label="Expires">
          <select
            value={draft.expiry}
            onChange={({ currentTarget }) => edit({ expiry: currentTarget.value as Draft['expiry'] })}
          >
            <option value="keep">{hasTtl ? 'As before' : 'Never'}</option>
            {(hasTtl || draft.expiry === 'never') && <option value="never">Never</option>}
            <option value="after">After…</option>
          </select>
        </Field>
        {draft.expiry === 'after' && (
          <Field label="Seconds">
            <input
              type="number"
              required
              min="0.001"
              step="any"
              value={draft.seconds}
              onInput={({ currentTarget }) => edit({ seconds: currentTarget.value })}
            />
          </Field>
        )}
      </div>
      {hasConflict && (
        <div class="notice warn editor">
          <p role="alert">
            <strong>Conflict.</strong> The key{' '}
            {entry.revision === 0 ? 'was deleted or has expired' : 'was changed'} while you were editing it.{' '}
            {draft.unconfirmed
              ? 'The history shows whether your edit was saved before that.'
              : 'Your edit is not saved.'}{' '}
            The other change:
          </p>
          <Difference before={draft.base.value} after={entry.value} />
        </div>
      )}
      {problem}
      <div class="toolbar">
        <button class="primary" aria-disabled={isBusy || hasConflict || isUnchanged}>
          {draft.base.revision === 0 ? 'Create' : 'Save'}
        </button>
        {hasConflict && (
          <button
            type="button"
            class="danger"
            onClick={({ currentTarget }) =>
              currentTarget.form!.reportValidity() && run(saving, askToOverwrite)
            }
          >
            Overwrite…
          </button>
        )}
        <button type="button" aria-disabled={edited === undefined} onClick={discard}>
          Discard edit
        </button>
        {!hasConflict && deleteButton}
      </div>
    </form>
  )
}
