/** The form that creates, changes and deletes a key. It follows the stored value until the user edits it. */
import type { VNode } from 'preact'
import { useLayoutEffect, useMemo, useState } from 'preact/hooks'
import type { Permissions } from '../../keys-api.ts'
import { dismiss, dismissOvertaken, Overtaken, useAction } from '../shared/action.tsx'
import { Field, Problem } from '../shared/components.tsx'
import { confirm, notify } from '../shared/dialogs.tsx'
import { href, useRoute } from '../shared/route.ts'
import { Difference } from './difference.tsx'
import { type Draft, draftOf, useDraft } from './draft.ts'
import { ABSENT, type Entry, expiryOf, expiryText, readEntries } from './entry.ts'
import { forbidden, may } from './permissions.ts'
import { Switch } from './switch.tsx'
import { type Format, FORMATS, guessFormat, jsonOf, labelOf, quoted } from './text.ts'
import {
  deletionOf,
  isResultOf,
  perform,
  saveOf,
  type Target,
  type Ttl,
  useLateResult,
  useWrite,
} from './write.ts'

const rowsFor = (text: string): number => Math.max(4, text.split('\n', 18).length)

/** The TTL that gives a key the expiry that the form shows, whatever expiry the key has by now. */
function ttlOf({ base: { expiresAt }, expiry, seconds }: Draft): number | null {
  if (expiry === 'after') return Number(seconds)
  if (expiry === 'never' || expiresAt === undefined) return null
  const leftMs = expiresAt - Date.now()
  if (leftMs <= 0) throw new Error('The earlier time of expiry has passed. Choose another under Expires.')
  return leftMs / 1000
}

/** A new key was not created, because its name is taken. */
class KeyExists extends Error {
  readonly key: string

  constructor(key: string) {
    super(`The key ${labelOf(key)} exists already.`)
    this.key = key
  }
}

function ExistingKey({ name }: { readonly name: string }): VNode {
  const { prefix, search } = useRoute().params
  return (
    <p class="notice bad" role="alert">
      <strong>Exists already.</strong> The key{' '}
      <a class="mono" href={href('keys', { prefix, search, key: name })}>
        {labelOf(name)}
      </a>{' '}
      was not changed.
    </p>
  )
}

interface EditorProps {
  readonly name: string
  /** The user is still choosing the name, so `entry` is `ABSENT`, unless it is the result of an unconfirmed save. */
  readonly isNew?: boolean
  readonly entry: Entry
  readonly permissions: Permissions
  /** Called after each attempt to write, with the new entry; with undefined after a conflict. */
  readonly onWrite: (entry: Entry | undefined) => void
}

export function Editor({ name, isNew = false, entry, permissions, onWrite }: EditorProps): VNode {
  const [edited, setDraft] = useDraft(isNew ? undefined : name)
  const [, setDraftOfKey] = useDraft(name)
  const stored = useMemo(() => draftOf(name, entry), [name, entry.revision])
  const draft = edited ?? stored
  const format = draft.format ?? guessFormat(draft.text)
  const { run, isBusy, error, anyway } = useAction()
  const mayWrite = may(permissions, 'write', name)
  const hasTtl = draft.base.expiresAt !== undefined
  const label = <code>{labelOf(name)}</code>
  const saving = `Saving ${labelOf(name)}`
  const deleting = `Deleting ${labelOf(name)}`
  const writeDeletion = useWrite(deleting, entry)
  // The watch may report the user's own write before its response arrives.
  const [isWriting, setWriting] = useState(false)
  const isSavedLate = draft.unconfirmed !== undefined && isResultOf(draft.unconfirmed, entry)
  const hasConflict = draft.base.revision !== entry.revision && !isWriting && !isSavedLate
  const isUnchanged = edited === undefined && entry.revision > 0

  function edit(fields: Partial<Draft>): void {
    dismissOvertaken()
    setDraft({ ...draft, ...fields, isAsSent: false })
  }

  function discard(): void {
    dismissOvertaken()
    dismiss(saving)
    setDraft(undefined)
  }

  /** @param laterDraft what the user has typed since the save, which remains an unsaved edit of the key. */
  function showSaved(result: Entry, laterDraft?: Draft): void {
    onWrite(result)
    setDraft(undefined)
    if (laterDraft !== undefined) setDraftOfKey({ ...laterDraft, base: result, unconfirmed: undefined })
    notify(`Saved as revision ${result.revision}.`)
  }

  // The draft holds an unconfirmed save, so that it is still recognized after a look at another key.
  useLateResult(saving, draft.unconfirmed, entry, () => showSaved(entry, draft.isAsSent ? undefined : draft))

  // Without a key, "Delete anyway" could only hit one that is created later.
  useLayoutEffect(() => {
    if (entry.revision === 0 && anyway) dismiss(deleting)
  }, [entry.revision, error])

  /** Resolves with false after a conflict. */
  async function write(target: Target, ttl: Ttl): Promise<boolean> {
    if (!mayWrite) throw forbidden(`write the key ${quoted(name)}`)
    const sent = saveOf(target, jsonOf(draft.text, format), ttl)
    // Look before creating a key. Afterwards, an older key with the same value would pass for the result of this write.
    const [existing = ABSENT] =
      target.base.revision === 0 && !target.isForced ? await readEntries([name]) : []
    let result: Entry | undefined
    if (existing.revision === 0)
      result = await perform(sent, () => setDraft({ ...draft, unconfirmed: sent, isAsSent: true }))
    else if (draft.unconfirmed && draft.isAsSent && isResultOf(draft.unconfirmed, existing)) result = existing
    if (result === undefined) onWrite(undefined)
    else showSaved(result)
    return result !== undefined
  }

  async function save(): Promise<void> {
    const ttl = draft.expiry === 'keep' ? 'keep' : ttlOf(draft)
    setWriting(!hasConflict)
    if (await write({ key: name, base: draft.base }, ttl).finally(() => setWriting(false))) return
    if (isNew) throw new KeyExists(name)
    notify('Not saved: the key has changed.')
  }

  async function overwrite(isForced = false): Promise<void> {
    if (!(await write({ key: name, base: entry, isForced }, ttlOf(draft))))
      throw new Overtaken('saved', 'Overwrite anyway', () => overwrite(true))
  }

  async function askToOverwrite(): Promise<void> {
    const json = jsonOf(draft.text, format)
    const expiresAt = expiryOf(ttlOf(draft))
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
    if (await confirm({ title: 'Overwrite the other change?', text, action: 'Overwrite' })) await overwrite()
  }

  async function remove(isForced = false): Promise<void> {
    const isDeleted = await writeDeletion(deletionOf({ key: name, base: entry, isForced }), () => {
      onWrite(ABSENT)
      setDraft(undefined)
      notify('Deleted.')
    })
    if (isDeleted) return
    onWrite(undefined)
    throw new Overtaken('deleted', 'Delete anyway', () => remove(true))
  }

  async function askToRemove(): Promise<void> {
    const text = <p>{label} can be brought back from its history, for as long as that is kept.</p>
    if (await confirm({ title: 'Delete this key?', text, action: 'Delete' })) await remove()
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
      onClick={() => run(deleting, askToRemove)}
    >
      Delete…
    </button>
  )
  const problem = (
    <>
      {error instanceof KeyExists ? (
        <ExistingKey name={error.key} />
      ) : (
        <Problem error={error ?? entry.refusal} />
      )}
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
            value={format ?? ''}
            onChange={({ currentTarget }) => edit({ format: currentTarget.value as Format })}
          >
            {format === undefined && <option value="">Choose…</option>}
            {Object.entries(FORMATS).map(([value, title]) => (
              <option key={value} value={value}>
                {title}
              </option>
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
