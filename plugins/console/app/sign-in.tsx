/** The form that asks for a token. */
import type { VNode } from 'preact'
import { useEffect, useRef } from 'preact/hooks'
import { Field } from './shared/components.tsx'
import { sentence } from './shared/format.ts'
import { signIn } from './shared/session.ts'

export function SignIn({ refusal }: { readonly refusal: string | undefined }): VNode {
  const input = useRef<HTMLInputElement>(null)
  useEffect(() => input.current!.focus(), [])
  const submit = (event: Event): void => {
    event.preventDefault()
    signIn(input.current!.value.trim())
  }
  // The input has no name, so that no submission of the form could put the token into a URL.
  return (
    <form class="panel sign-in" onSubmit={submit}>
      <h1>Sign in</h1>
      {refusal !== undefined && (
        <p class="notice bad" role="alert">
          <strong>The token was refused.</strong>
          <br />
          {sentence(refusal)}
        </p>
      )}
      <Field label="Token">
        <input
          ref={input}
          type="password"
          autocomplete="off"
          placeholder="sk_concord_…"
          pattern="\s*[!-~]{1,512}\s*"
          title="A token has only ASCII characters, and no spaces"
          required
        />
      </Field>
      <button class="primary">Sign in</button>
      <p class="muted">
        The token stays in this tab. To get the first one, run{' '}
        <code>npx --no-install concord-kv token create --bootstrap</code> in the directory in which a node was
        started. After that, ask an admin for one.
      </p>
    </form>
  )
}
