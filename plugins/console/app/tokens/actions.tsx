/** Rotating and revoking a token, which may be the one that is signed in. */
import { call, hasCode, replaceOwnToken } from '../shared/api.ts'
import { Field } from '../shared/components.tsx'
import { confirm, notify } from '../shared/dialogs.tsx'
import { session, signOut } from '../shared/session.ts'
import type { Token, TokenWithSecret } from './permissions.tsx'
import { showSecret } from './secret.tsx'

const OVERLAP_SECONDS = {
  'at once': 0,
  'in 5 minutes': 300,
  'in 1 hour': 3600,
  'in 1 day': 86_400,
  'in 7 days': 604_800,
}

/** The id in the text of a token; undefined for other text, and for a first token from the config, which has none. */
export const idIn = (text: string): string | undefined =>
  /^sk_concord_([\w-]{12})\.[\w-]{43}$/.exec(text)?.[1]

/** Only the first token of a cluster can have a text without an id. */
export function isOwn({ id, createdBy }: Token): boolean {
  const ownId = idIn(session.value.token ?? '')
  return ownId === undefined ? createdBy === 'bootstrap' : ownId === id
}

const pathOf = ({ id }: Token): string => `tokens/${encodeURIComponent(id)}`

export async function rotate(token: Token, onAttempt: () => void): Promise<void> {
  const isSignedIn = isOwn(token)
  // Without an overlap, a lost response would leave the user with no valid secret.
  let overlap = OVERLAP_SECONDS[isSignedIn ? 'in 5 minutes' : 'at once']
  const text = (
    <div class="stack">
      <p>
        The token <code>{token.id}</code> gets a new secret, and keeps its rights and its time of expiry.
        {isSignedIn && ' You are signed in with it: this tab continues with the new secret.'}
      </p>
      <Field label="The old secret ends">
        <select onChange={({ currentTarget }) => (overlap = Number(currentTarget.value))}>
          {Object.entries(OVERLAP_SECONDS).map(([label, seconds]) => (
            <option value={seconds} selected={seconds === overlap}>
              {label}
            </option>
          ))}
        </select>
      </Field>
    </div>
  )
  if (!(await confirm({ title: `Rotate ${token.name}?`, text, action: 'Rotate' }))) return
  const [path, body] = [`${pathOf(token)}/rotate`, { overlap }]
  const rotated = isSignedIn
    ? replaceOwnToken<TokenWithSecret>(path, body)
    : call<TokenWithSecret>('POST', path, { body })
  showSecret(await rotated.finally(onAttempt))
}

export async function revoke(token: Token, onAttempt: () => void): Promise<void> {
  const isSignedIn = isOwn(token)
  const text = (
    <div class="stack">
      <p>
        Every node refuses the token <code>{token.id}</code> from now on. This cannot be undone.
      </p>
      {isSignedIn && <p class="notice warn">You are signed in with this token, and will be signed out.</p>}
    </div>
  )
  if (!(await confirm({ title: `Revoke ${token.name}?`, text, action: 'Revoke' }))) return
  try {
    const { revoked } = await call<{ revoked: boolean }>('DELETE', pathOf(token))
    if (isSignedIn) return signOut()
    notify(revoked ? `Revoked ${token.name}.` : `${token.name} had already expired or been revoked.`)
  } catch (error) {
    // The node's message offers `force`, which the page does not.
    if (hasCode(error, 'CHANGE_REFUSED')) {
      const reason = `${token.name} is the last token with the permission admin that does not expire`
      throw new Error(`${reason}. Create another one first.`, { cause: error })
    }
    onAttempt()
    throw error
  }
  onAttempt()
}
