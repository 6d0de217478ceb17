/** The form that creates, changes and deletes a key. It follows the stored value until the user edits it. */
import type { VNode } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import type { Permissions } from '../../keys-api.ts'
import { Field, Problem } from '../shared/components.tsx'
import { confirm, notify } from '../shared/dialogs.tsx'
import { useAction } from '../shared/hooks.ts'
import { type Session, session } from '../shared/session.ts'
import { Difference } from './difference.tsx'
import { ABSENT, deleteEntry, type Entry, writeEntry } from './entry.ts'
import { forbidden, may } from './permissions.ts'
import { Switch } from './switch.tsx'
import { type Format, formatOf, FORMATS, guessFormat, jsonOf, labelOf, quoted, textOf } from './text.ts'

interface Draft {
  /** The entry at which the edit began. */
  readonly base: Entry
  readonly text: string
  /** Undefined for a new value, until the user chooses one. */
  readonly format: Format | undefined
  readonly expiry: 'keep' | 'never' | 'after'
  readonly seconds: string
}

function draftOf(base: Entry): Draft {
  const format = formatOf(base.value)
  return {
    base,
    text: textOf(base.value, format),
    format: base.revision === 0 ? undefined : format,
    expiry: 'keep',
    seconds: '',
  }
}

/** Unsaved edits by key. They survive a look at another key or view, and end when the user signs out. */
const unsaved = new WeakMap<Session, Map<string | undefined, Draft>>()

addEventListener('beforeunload', (event) => {
  if (unsaved.get(session.value)?.size) event.preventDefault()
})

function useDraft(key: string | undefined): [Draft | undefined, (draft: Draft | undefined) => void] {
  const drafts = unsaved.get(session.value) ?? new Map<string | undefined, Draft>()
  unsaved.set(session.value, drafts)
  const [draft, setDraft] = useState(drafts.get(key))
  const update = (next: Draft | undefined): void => {
    if (next === undefined) drafts.delete(key)
    else drafts.set(key, next)
    setDraft(next)
  }
  return [draft, update]
}

const rowsFor = (text: string): number => Math.max(4, text.split('\n', 18).length)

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
  const stored = useMemo(() => draftOf(entry), [entry.revision])
  const draft = edited ?? stored
  const format = draft.format ?? guessFormat(draft.text)
  const edit = (fields: Partial<Draft>): void => setDraft({ ...draft, ...fields })
  const { run, isBusy, error } = useAction()
  const mayWrite = may(permissions, 'write', name)
  const hasTtl = entry.expiresAt !== undefined
  const label = <code>{labelOf(name)}</code>

  async function save(base: Entry): Promise<void> {
    if (!mayWrite) throw forbidden(`write the key ${quoted(name)}`)
    const { text, expiry, seconds } = draft
    const ttl = { keep: 'keep' as const, never: null, after: Number(seconds) }[expiry]
    const written = await writeEntry(name, base, jsonOf(text, format), ttl)
    onWrite(written)
    if (written === undefined && isNew) throw new Error(`The key ${labelOf(name)} exists already.`)
    // Also keeps the base of a form without edits, so that the conflict is shown.
    setDraft(written === undefined ? draft : undefined)
    notify(
      written === undefined ? 'Not saved: the key has changed.' : `Saved as revision ${written.revision}.`,
    )
  }

  async function overwrite(): Promise<void> {
    const draftValue: unknown = JSON.parse(jsonOf(draft.text, format))
    const text = (
      <div class="stack">
        <p>Your edit replaces the other change of {label}:</p>
        <Difference before={entry.value} after={draftValue} />
      </div>
    )
    if (await confirm({ title: 'Overwrite the other change?', text, action: 'Overwrite' })) await save(entry)
  }

  async function remove(): Promise<void> {
    const text = <p>{label} can be brought back from its history, for as long as that is kept.</p>
    if (!(await confirm({ title: 'Delete this key?', text, action: 'Delete' }))) return
    const isDeleted = await deleteEntry(name, entry)
    onWrite(isDeleted ? ABSENT : undefined)
    if (!isDeleted) throw new Error('The key has changed meanwhile, and was not deleted.')
    setDraft(undefined)
    notify('Deleted.')
  }

  // The watch may report the user's own write before its response arrives.
  const [isWriting, setWriting] = useState(false)
  const hasConflict = draft.base.revision !== entry.revision && !isWriting
  const submit = (event: Event): void => {
    event.preventDefault()
    run(async () => {
      setWriting(!hasConflict)
      await save(draft.base).finally(() => setWriting(false))
    })
  }
  const deleteButton = entry.revision > 0 && may(permissions, 'delete', name) && (
    <button type="button" class="danger last" aria-disabled={isBusy} onClick={() => run(remove)}>
      Delete…
    </button>
  )
  if (entry.refusal) {
    return (
      <div class="editor">
        <Problem error={error ?? entry.refusal} />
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
        <Problem error={error} />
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
            {entry.revision === 0 ? 'was deleted or has expired' : 'was changed'} while you were editing it.
            Your edit is not saved. The other change:
          </p>
          <Difference before={draft.base.value} after={entry.value} />
        </div>
      )}
      <Problem error={error} />
      <div class="toolbar">
        <button class="primary" aria-disabled={isBusy || hasConflict}>
          {draft.base.revision === 0 ? 'Create' : 'Save'}
        </button>
        {hasConflict && (
          <button
            type="button"
            class="danger"
            onClick={({ currentTarget }) => currentTarget.form!.reportValidity() && run(overwrite)}
          >
            Overwrite…
          </button>
        )}
        <button type="button" aria-disabled={edited === undefined} onClick={() => setDraft(undefined)}>
          Discard edit
        </button>
        {!hasConflict && deleteButton}
      </div>
    </form>
  )
}
