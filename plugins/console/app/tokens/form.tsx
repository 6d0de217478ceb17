/** The form for a new token. */
import type { VNode } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { useAction } from '../shared/action.tsx'
import { call } from '../shared/api.ts'
import { Field, Panel, Problem, Show } from '../shared/components.tsx'
import { useEscape } from '../shared/escape.ts'
import { useLoad } from '../shared/hooks.ts'
import { GrantText, type Role, type TokenWithSecret } from './permissions.tsx'
import { showSecret } from './secret.tsx'

const PERMISSIONS = ['read', 'write', 'delete', 'admin']
const DAY_SECONDS = 86_400
const LIFETIME_SECONDS = {
  'in 1 hour': 3600,
  'in 1 day': DAY_SECONDS,
  'in 7 days': 7 * DAY_SECONDS,
  'in 30 days': 30 * DAY_SECONDS,
  'in 90 days': 90 * DAY_SECONDS,
  'in 1 year': 365 * DAY_SECONDS,
}

/** @param rows the numbers in the names of the grants' fields. */
function bodyOf(form: FormData, rows: readonly number[]): object {
  const prefixes = rows.map((row) => form.get(`prefix-${row}`))
  const blank = prefixes.indexOf('')
  if (blank >= 0) throw new Error(`Grant ${blank + 1} has no prefix. Enter one, or * for all keys.`)
  const grants = rows.map((row, at) => ({
    prefix: prefixes[at],
    permissions: form.getAll(`permissions-${row}`),
  }))
  const empty = grants.findIndex(({ permissions }) => permissions.length === 0)
  if (empty >= 0) throw new Error(`Grant ${empty + 1} has no permission. Choose one, or remove the grant.`)
  const ttl = form.get('ttl') ? Number(form.get('ttl')) : undefined
  return { name: form.get('name'), roles: form.getAll('roles'), grants, ttl }
}

function GrantFields(props: {
  readonly row: number
  readonly label: string
  readonly onRemove: () => void
}): VNode {
  const { row, label, onRemove } = props
  const prefix = useRef<HTMLInputElement>(null)
  useLayoutEffect(() => prefix.current!.focus(), [])
  return (
    <div class="toolbar grant" role="group" aria-label={label}>
      <input
        ref={prefix}
        name={`prefix-${row}`}
        class="mono"
        aria-label="Prefix"
        placeholder="* for all keys"
      />
      {PERMISSIONS.map((permission) => (
        <label class="choice">
          <input
            type="checkbox"
            name={`permissions-${row}`}
            value={permission}
            defaultChecked={permission === 'read'}
          />
          {permission}
        </label>
      ))}
      <button type="button" onClick={onRemove}>
        Remove
      </button>
    </div>
  )
}

const RoleChoice = ({ role: { name, grants } }: { readonly role: Role }): VNode => (
  <label class="choice">
    <input type="checkbox" name="roles" value={name} />
    <span>
      <strong>{name}</strong>{' '}
      <span class="muted">
        {grants.map((grant, at) => (
          <>
            {at > 0 && '; '}
            <GrantText grant={grant} />
          </>
        ))}
      </span>
    </span>
  </label>
)

interface FormProps {
  /** Called after each attempt: one whose response was lost may have created a token, too. */
  readonly onAttempt: () => void
  readonly onClose: () => void
}

export function NewToken({ onAttempt, onClose }: FormProps): VNode {
  const roles = useLoad((signal) => call<Role[]>('GET', 'roles', { signal }), [])
  const [rows, setRows] = useState<readonly number[]>([])
  const { run, isBusy, error } = useAction()
  const form = useRef<HTMLFormElement>(null)
  useLayoutEffect(() => form.current!.querySelector('input')!.focus(), [])
  useEscape(onClose, () => {
    const isFilled = [...new FormData(form.current!).values()].some((value) => value !== '')
    return isFilled ? 'What you have entered for the new token is lost.' : undefined
  })
  const submit = (event: Event): void => {
    event.preventDefault()
    run('Creating a token', async () => {
      const body = bodyOf(new FormData(form.current!), rows)
      showSecret(await call<TokenWithSecret>('POST', 'tokens', { body }).finally(onAttempt))
      onClose()
    })
  }
  return (
    <Panel title="New token">
      <form ref={form} class="stack new-token" autocomplete="off" onSubmit={submit}>
        <div class="toolbar">
          <Field label="Name">
            <input name="name" placeholder="billing-worker" autocapitalize="none" required />
          </Field>
          <Field label="Expires">
            <select name="ttl">
              <option value="">never</option>
              {Object.entries(LIFETIME_SECONDS).map(([label, seconds]) => (
                <option value={seconds}>{label}</option>
              ))}
            </select>
          </Field>
        </div>
        <fieldset>
          <legend>Roles</legend>
          <div class="roles">
            <Show of={roles} what="roles">
              {(all) =>
                all.map((role) => role.grants.length > 0 && <RoleChoice key={role.name} role={role} />)
              }
            </Show>
          </div>
        </fieldset>
        <fieldset>
          <legend>Grants on the keys that start with a prefix, in addition to the roles</legend>
          {rows.map((row, at) => (
            <GrantFields
              key={row}
              row={row}
              label={`Grant ${at + 1}`}
              onRemove={() => setRows((last) => last.filter((otherRow) => otherRow !== row))}
            />
          ))}
          <div>
            <button type="button" onClick={() => setRows((last) => [...last, (last.at(-1) ?? 0) + 1])}>
              Add grant
            </button>
          </div>
        </fieldset>
        <Problem error={error} />
        <div class="toolbar">
          <button class="primary" aria-disabled={isBusy}>
            Create
          </button>
          <button type="button" onClick={onClose}>
            Cancel
          </button>
        </div>
      </form>
    </Panel>
  )
}
