/** The Keys view: the list, and beside it one key with its history, or the form for a new key. */
import type { VNode } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { Field, Panel, Show } from '../shared/components.tsx'
import { navigate, useRoute } from '../shared/route.ts'
import { Editor } from './editor.tsx'
import { ABSENT, type Entry, readEntry, timeLeft } from './entry.ts'
import { History } from './history.tsx'
import { KeyList } from './list.tsx'
import { type Feed, useFeed, useLive } from './live.ts'
import { labelOf } from './text.ts'

const TYPING_MS = 200

interface DetailProps {
  readonly name: string
  readonly close: VNode
}

function OpenKey({ name, close, feed }: DetailProps & { readonly feed: Feed }): VNode {
  const loaded = useLive(
    feed,
    (signal) => readEntry(name, signal),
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
              <Editor name={name} entry={shown} onWrite={onWrite} />
            </>
          )}
        </Show>
      </Panel>
      {entry && <History name={name} entry={entry} onRevert={onWrite} />}
    </>
  )
}

function NewKey({
  name: start,
  close,
  onCreate,
}: DetailProps & { readonly onCreate: (key: string) => void }): VNode {
  const [name, setName] = useState(start)
  return (
    <Panel title="New key" actions={close}>
      <Field label="Key">
        <input
          class="mono"
          form="editor"
          required
          spellcheck={false}
          autocapitalize="off"
          value={name}
          onInput={({ currentTarget }) => setName(currentTarget.value)}
        />
      </Field>
      <Editor name={name} isNew entry={ABSENT} onWrite={(entry) => entry && onCreate(name)} />
    </Panel>
  )
}

export function KeysView(): VNode {
  const { params } = useRoute()
  const { prefix = '', key } = params
  const isNew = key === undefined && params['new'] !== undefined
  const feed = useFeed(prefix, key)
  const go = (more: object = {}, replace = false): void =>
    navigate('keys', { prefix: prefix || undefined, ...more }, { replace })

  const [typed, setTyped] = useState(prefix)
  useLayoutEffect(() => setTyped(prefix), [prefix])
  useEffect(() => {
    const search = (): void => navigate('keys', { ...params, prefix: typed || undefined }, { replace: true })
    const timer = typed === prefix ? undefined : setTimeout(search, TYPING_MS)
    return () => clearTimeout(timer)
  }, [typed, params])

  // The focus moves to what was opened, and back to where it was when that is closed.
  const detail = useRef<HTMLDivElement>(null)
  const opener = useRef<Element | null>(null)
  useLayoutEffect(() => {
    if (detail.current === null) return (opener.current as HTMLElement | null)?.focus()
    if (document.activeElement !== document.body) opener.current = document.activeElement
    ;(detail.current.querySelector<HTMLElement>('[form=editor]') ?? detail.current).focus()
  }, [key, isNew])

  const close = <button onClick={() => go()}>Close</button>
  return (
    <div class="keys columns">
      <Panel title="Keys" actions={<button onClick={() => go({ new: true })}>New key</button>}>
        <Field label="Prefix">
          <input
            type="search"
            class="mono"
            spellcheck={false}
            autocapitalize="off"
            value={typed}
            onInput={({ currentTarget }) => setTyped(currentTarget.value)}
          />
        </Field>
        <KeyList key={prefix} feed={feed} prefix={prefix} open={key} />
      </Panel>
      {(key !== undefined || isNew) && (
        <div class="detail stack" tabIndex={-1} ref={detail}>
          {key === undefined ? (
            <NewKey name={prefix} close={close} onCreate={(created) => go({ key: created }, true)} />
          ) : (
            <OpenKey key={key} feed={feed} name={key} close={close} />
          )}
        </div>
      )}
    </div>
  )
}
