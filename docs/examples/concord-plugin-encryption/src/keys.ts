import { createHmac, createSecretKey, type KeyObject } from 'node:crypto'
import { ConcordError, optionsSchema, type Slice } from 'concord-kv/plugin'

export interface Options {
  readonly prefixes: readonly string[]
  readonly decryptOnly: readonly string[]
  readonly keys: Readonly<Record<string, string>>
  readonly writeKey?: string | undefined
}

const list = { type: 'array', items: { type: 'string' }, default: [] }

export const options = optionsSchema<Partial<Options>, Options>({
  type: 'object',
  additionalProperties: false,
  required: ['keys'],
  properties: {
    prefixes: { ...list, description: 'Values below these prefixes are encrypted.' },
    decryptOnly: { ...list, description: 'Values below these are decrypted, but written as plaintext.' },
    keys: {
      type: 'object',
      additionalProperties: { type: 'string', 'x-secret': true },
      description: 'Secrets by id, each 32 random bytes as base64.',
      'x-secret': true,
      'x-env': 'CONCORD_ENCRYPTION_KEYS',
    },
    writeKey: {
      type: 'string',
      description: 'The id of the key for new values. Required if there are several.',
      'x-env': 'CONCORD_ENCRYPTION_WRITE_KEY',
    },
  },
})

/** Checks the options. The errors quote nothing that could be a misplaced secret. */
export function secretsOf({ keys, writeKey }: Options): ReadonlyMap<string, KeyObject> {
  const invalid = (text: string) => new ConcordError('CONFIG_INVALID', `plugins.encryption.${text}`)
  const secrets = new Map<string, KeyObject>()
  for (const [id, text] of Object.entries(keys)) {
    if (!/^[a-z\d][\w.-]{0,31}$/i.test(id))
      throw invalid('keys: expected ids of 1 to 32 letters, digits, "_", "." or "-", as in k1=SECRET')
    if (!/^[\w+/-]{43}=?$/.test(text))
      throw invalid(`keys.${id}: expected 32 bytes as base64, as from \`openssl rand -base64 32\``)
    secrets.set(id, createSecretKey(text, 'base64'))
  }
  if (secrets.size === 0) throw invalid('keys: found none, expected at least one')
  if (writeKey === undefined ? secrets.size > 1 : !secrets.has(writeKey))
    throw invalid(`writeKey: expected one of the ids ${[...secrets.keys()].join(', ')}`)
  return secrets
}

/** What a member can decrypt, and the key that it proposes. In effect once all members have the same. */
export interface Settings {
  /** Sorted; none starts with another one. */
  readonly prefixes: readonly string[]
  /** The prefixes below which new values are encrypted, in the same form. Absent if those are all. */
  readonly encrypted?: readonly string[] | undefined
  /** By id. A fingerprint identifies a secret without revealing it. */
  readonly fingerprints: Readonly<Record<string, string>>
  readonly writeKey: string
}

const fingerprintOf = (text: string) =>
  createHmac('sha256', Buffer.from(text, 'base64')).update('fingerprint').digest('hex').slice(0, 16)

/** Sorted, and without those that start with another one. */
export function outermost(prefixes: readonly string[]): string[] {
  const all = [...new Set(prefixes)].sort()
  return all.filter((one) => !all.some((other) => other !== one && one.startsWith(other)))
}

export function settingsOf({ prefixes, decryptOnly, keys, writeKey }: Options): Settings {
  return {
    prefixes: outermost([...prefixes, ...decryptOnly]),
    ...(decryptOnly.length > 0 && { encrypted: outermost(prefixes) }),
    fingerprints: Object.fromEntries(Object.entries(keys).map(([id, text]) => [id, fingerprintOf(text)])),
    writeKey: writeKey ?? Object.keys(keys)[0] ?? '',
  }
}

/** Has no commands: it makes the members agree on the settings, and ties each id to its first secret. */
export const slice: Slice<never, null, Settings, Options> = {
  version: 1,
  settings: settingsOf,
  apply: () => null,
  configure(space, { settings }) {
    for (const [id, fingerprint] of Object.entries(settings.fingerprints)) {
      const known = space.get(id)
      if (known === undefined) space.put(id, fingerprint)
      else checkSecret(id, fingerprint, known)
    }
  },
}

/** @param known the fingerprint that the store has for this id, if any. */
export function checkSecret(id: string, fingerprint: string, known: unknown): void {
  if (known !== undefined && known !== fingerprint)
    throw new Error(`the key "${id}" had another secret: restore it, and give a new secret a new id`)
}
