/** The Keys view: the list, and beside it one key with its history, or the form for a new key. */
import type { VNode } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { grantedWithin, type Permissions } from '../../keys-api.ts'
import { Field, Panel, Problem, Show } from '../shared/components.tsx'
import { useEscape } from '../shared/escape.ts'
import { RETRY_MS, useLoad } from '../shared/hooks.ts'
import { navigate, useRoute } from '../shared/route.ts'
import { draftOf, useDraft } from './draft.ts'
import { Editor } from './editor.tsx'
import { ABSENT, type Entry, readEntries, timeLeft } from './entry.ts'
import { History } from './history.tsx'
import { KeyList, Path } from './list.tsx'
import { type Feed, useFeed, useLive } from './live.ts'
import { forbidden, may, usePermissions, writableWithin } from './permissions.ts'
import { SearchResults } from './search.tsx'
import { labelOf, quoted } from './text.ts'
import { isResultOf, type Write } from './write.ts'

const TYPING_MS = 200

interface DetailProps {
  readonly name: string
  readonly permissions: Permissions
  readonly close: VNode
}

function OpenKey({ name, permissions, close, feed }: DetailProps & { readonly feed: Feed }): VNode {
  const loaded = useLive(
    feed,
    async (signal) => (await readEntries([name], signal))[0]!,
    (key) => key === name,
    [name],
  )
  // The user's own write is shown until the next result arrives, so that a further edit begins at its revision.
  const [written, setWritten] = useState<Entry>()
  useLayoutEffect(() => setWritten(undefined), [loaded.data])
  const onWrite = (entry?: Entry): void => {
    setWritten(entry)
    loaded.reload()
  }
  const entry = written ?? loaded.data
  return (
    <>
      <Panel title={labelOf(name)} actions={close}>
        <Show of={{ ...loaded, data: entry }} what="the key">
          {(shown) => (
            <>
              <p class="muted">
                {shown.revision === 0 ? 'This key does not exist.' : `Revision ${shown.revision}`}
                {shown.expiresAt !== undefined && `, expires in ${timeLeft(shown.expiresAt)}`}
              </p>
              <Editor name={name} entry={shown} permissions={permissions} onWrite={onWrite} />
            </>
          )}
        </Show>
      </Panel>
      {entry && (
        <History name={name} entry={entry} mayRevert={may(permissions, 'write', name)} onRevert={onWrite} />
      )}
    </>
  )
}

/** Polls for the key that an unconfirmed write may have created. Returns `ABSENT` until the key is found. */
function useCreatedEntry(unconfirmed: Write | undefined): Entry {
  const load = async (signal: AbortSignal): Promise<Entry | undefined> => {
    if (unconfirmed === undefined) return undefined
    const entries = await readEntries([unconfirmed.key], signal)
    return entries.find((entry) => isResultOf(unconfirmed, entry))
  }
  return useLoad(load, [unconfirmed], unconfirmed && RETRY_MS).data ?? ABSENT
}

function NewKey({
  name: start,
  permissions,
  close,
  onClose,
  onCreate,
}: DetailProps & { readonly onClose: () => void; readonly onCreate: (key: string) => void }): VNode {
  const [draft, setDraft] = useDraft(undefined)
  const name = draft?.name ?? start
  const createdEntry = useCreatedEntry(draft?.unconfirmed)
  const discard = (): void => {
    setDraft(undefined)
    onClose()
  }
  useEscape(discard, () => draft && 'What you have entered for the new key is lost.')
  // The key may be created after the user has gone elsewhere, and must not bring them back.
  const input = useRef<HTMLInputElement>(null)
  const onWrite = (entry: Entry | undefined): void => {
    if (entry !== undefined && input.current !== null) onCreate(name)
  }
  // Enter would submit the form, and so create the key with an empty value.
  const moveToValue = (event: KeyboardEvent): void => {
    if (event.key !== 'Enter' || event.isComposing) return
    event.preventDefault()
    input.current!.form!.querySelector('textarea')!.focus()
  }
  return (
    <Panel title="New key" actions={close}>
      <Field label="Key">
        <input
          ref={input}
          class="mono"
          form="editor"
          required
          spellcheck={false}
          autocapitalize="off"
          value={name}
          onInput={({ currentTarget }) =>
            setDraft({
              ...(draft ?? draftOf(start, ABSENT)),
              name: currentTarget.value,
              unconfirmed: undefined,
            })
          }
          onKeyDown={moveToValue}
        />
      </Field>
      {labelOf(name) !== name && (
        <p class="notice warn">
          The exact name is <code>{labelOf(name)}</code>.
        </p>
      )}
      <Editor name={name} isNew entry={createdEntry} permissions={permissions} onWrite={onWrite} />
    </Panel>
  )
}

interface FilterProps {
  readonly label: string
  readonly param: 'prefix' | 'search'
  readonly placeholder: string
  /** Called for Enter while the text is already in the URL. */
  readonly onRepeat?: () => void
}

/** A field for a parameter of the URL, which follows when the user pauses or presses Enter. */
function Filter({ label, param, placeholder, onRepeat }: FilterProps): VNode {
  const { params } = useRoute()
  const current = params[param] ?? ''
  const [typed, setTyped] = useState(current)
  const apply = (): void => navigate('keys', { ...params, [param]: typed || undefined }, { replace: true })
  useLayoutEffect(() => setTyped(current), [current])
  useLayoutEffect(() => {
    const timer = typed === current ? undefined : setTimeout(apply, TYPING_MS)
    return () => clearTimeout(timer)
  }, [typed, params])
  return (
    <Field label={label}>
      <input
        type="search"
        class="mono"
        spellcheck={false}
        autocapitalize="off"
        placeholder={placeholder}
        value={typed}
        onInput={({ currentTarget }) => setTyped(currentTarget.value)}
        onKeyDown={({ key }) => key === 'Enter' && (typed === current ? onRepeat?.() : apply())}
      />
    </Field>
  )
}

export function KeysView(): VNode {
  return (
    <Show of={usePermissions()} what="keys">
      {(permissions) => <Keys permissions={permissions} />}
    </Show>
  )
}

function Keys({ permissions }: { readonly permissions: Permissions }): VNode {
  const { params } = useRoute()
  const { prefix = '', search = '', key } = params
  const [writable] = writableWithin(permissions, prefix)
  const isNew = key === undefined && params['new'] !== undefined && writable !== undefined
  const mayOpen = key === undefined || may(permissions, 'read', key)
  const feed = useFeed(prefix, key, mayOpen && may(permissions, 'read', prefix))
  const [searches, setSearches] = useState(0)
  const go = (more: object = {}, replace = false): void =>
    navigate('keys', { prefix: prefix || undefined, search: search || undefined, ...more }, { replace })

  // The focus moves to what was opened, and back to where it was when that is closed.
  const detail = useRef<HTMLDivElement>(null)
  const opener = useRef<Element | null>(null)
  useLayoutEffect(() => {
    if (detail.current === null) return (opener.current as HTMLElement | null)?.focus()
    if (document.activeElement !== document.body) opener.current = document.activeElement
    ;(detail.current.querySelector<HTMLElement>('[form=editor]') ?? detail.current).focus()
  }, [key, isNew])

  // Opening a folder removes the link that had the focus. The list takes it, and passes it on to its first name.
  const names = useRef<HTMLDivElement>(null)
  const hasMounted = useRef(false)
  useLayoutEffect(() => {
    if (hasMounted.current && document.activeElement === document.body) names.current!.focus()
    hasMounted.current = true
  }, [prefix, key, isNew])
  const focusFirstName = (): void => {
    if (document.activeElement === names.current) names.current!.querySelector('a')?.focus()
  }

  // The editor keeps an unsaved edit, so there is nothing to ask.
  useEscape(key === undefined ? undefined : go)

  const list = { feed, permissions, prefix }
  const close = <button onClick={() => go()}>Close</button>
  return (
    <div class="keys columns">
      <Panel
        title="Keys"
        actions={writable !== undefined && <button onClick={() => go({ new: true })}>New key</button>}
      >
        <div class="toolbar">
          <Filter
            label="Search"
            param="search"
            placeholder="part of a name"
            onRepeat={() => setSearches(searches + 1)}
          />
          <Filter label="Prefix" param="prefix" placeholder="all keys" />
        </div>
        <Path prefix={prefix} search={search} />
        <div class="names" role="group" aria-label="List" tabIndex={-1} ref={names}>
          {grantedWithin(permissions.read, prefix).length === 0 ? (
            <Problem
              error={forbidden(prefix === '' ? 'read any key' : `read keys below ${quoted(prefix)}`)}
            />
          ) : search === '' ? (
            <KeyList key={prefix} {...list} onShown={focusFirstName} />
          ) : (
            <SearchResults key={JSON.stringify([prefix, search, searches])} {...list} search={search} />
          )}
        </div>
      </Panel>
      {(key !== undefined || isNew) && (
        <div class="detail stack" tabIndex={-1} ref={detail}>
          {key === undefined ? (
            <NewKey
              name={writable!}
              permissions={permissions}
              close={close}
              onClose={go}
              onCreate={(created) => go({ key: created }, true)}
            />
          ) : mayOpen ? (
            <OpenKey key={key} feed={feed} name={key} permissions={permissions} close={close} />
          ) : (
            <Panel title={labelOf(key)} actions={close}>
              <Problem error={forbidden(`read the key ${quoted(key)}`)} />
            </Panel>
          )}
        </div>
      )}
    </div>
  )
}
