/** The dialog that shows a new secret. It is outside the frame, so that no change of view or session can lose the secret. */
import type { VNode } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { session } from '../shared/session.ts'
import { PageState } from '../shared/state.ts'
import type { TokenWithSecret } from './permissions.tsx'

/** Oldest first: a slow response may arrive while another secret is shown. */
const unread = new PageState<readonly TokenWithSecret[]>([])

export const showSecret = (created: TokenWithSecret): void => unread.set([...unread.value, created])

async function copy(element: HTMLElement): Promise<boolean> {
  getSelection()!.selectAllChildren(element)
  try {
    await navigator.clipboard.writeText(element.textContent)
    return true
  } catch {
    // A page has `navigator.clipboard` only over HTTPS and on localhost.
    return document.execCommand('copy')
  }
}

function Secret({ created: { name, token } }: { readonly created: TokenWithSecret }): VNode {
  const dialog = useRef<HTMLDialogElement>(null)
  const text = useRef<HTMLElement>(null)
  const [isCopied, setCopied] = useState<boolean>()
  useLayoutEffect(() => dialog.current!.showModal(), [])
  return (
    <dialog
      ref={dialog}
      aria-labelledby="secret-title"
      onCancel={(event) => event.preventDefault()}
      onClose={() => unread.set(unread.value.slice(1))}
    >
      <h2 id="secret-title">The secret of {name}</h2>
      <p>
        Copy it now: it is shown only this once.
        {token === session.value.token && ' This tab is now signed in with it.'}
      </p>
      <code ref={text} class="secret">
        {token}
      </code>
      <div class="toolbar">
        <span class="muted" role="status">
          {isCopied !== undefined && (isCopied ? 'Copied.' : 'The browser refused. Copy the selected text.')}
        </span>
        <button class="primary" autofocus onClick={() => void copy(text.current!).then(setCopied)}>
          Copy
        </button>
        <button onClick={() => dialog.current!.close()}>Done</button>
      </div>
    </dialog>
  )
}

export function SecretDialog(): VNode | null {
  const [first] = unread.use()
  return first === undefined ? null : <Secret key={first.token} created={first} />
}
