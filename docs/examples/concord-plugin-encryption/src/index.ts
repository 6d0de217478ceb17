import {
  ConcordError,
  definePlugin,
  type MethodsOf,
  type OperationCall,
  quote,
  type ScannedRecord,
  sleep,
  type Value,
  type Write,
} from 'concord-kv/plugin'
import { decrypt, encrypt, keyIdOf } from './envelope.ts'
import { checkSecret, options, outermost, secretsOf, settingsOf, slice } from './keys.ts'

/** After the `write` taps of other plugins, so that those see plaintext. */
const STAGE = 1000
/** The values that `reencrypt` holds and writes at a time. */
const STEP = 32

const isBelow = (prefixes: readonly string[], key: string) =>
  prefixes.some((prefix) => key.startsWith(prefix))

/** How a value is stored. `keyId` is undefined for plaintext. */
interface Stored {
  readonly keyId: string | undefined
  isReadable: boolean
}

interface Service {
  /** The prefixes below which values may be encrypted. */
  prefixes(): readonly string[]
  /** The id of the key that all members have agreed to write with. */
  writeKey(): string | undefined
  /** Undefined for a record that hooks do not get, such as a lock. */
  inspect(record: ScannedRecord): Stored | undefined
  /** Whether a write would store the value in another way. */
  isOutdated(record: ScannedRecord): boolean
}

async function statusOf({ scan, service }: OperationCall<Service>) {
  const keys = new Map<string, number>()
  let plaintext = 0
  let unreadable = 0
  for (const prefix of service.prefixes()) {
    for await (const page of scan({ prefix, linearizable: true }, service.inspect)) {
      for (const { keyId, isReadable } of page) {
        if (keyId === undefined) plaintext += 1
        else keys.set(keyId, (keys.get(keyId) ?? 0) + 1)
        if (!isReadable) unreadable += 1
      }
    }
  }
  return { writeKey: service.writeKey() ?? null, keys: Object.fromEntries(keys), plaintext, unreadable }
}

/** Writes a value again, unless it has changed or expired since it was read. */
async function rewrite({ store }: OperationCall<Service>, key: string): Promise<boolean> {
  const entry = await store.getEntry<Value>(key, { consistency: 'strong' })
  if (entry === undefined) return false
  const condition = { ifRevision: entry.revision, ttl: entry.ttl }
  return (await store.putIf(key, entry.value, condition)).ok
}

const plugin = definePlugin({
  name: 'encryption',
  version: '0.1.0',
  apiVersion: 1,
  everyMember: true,
  options,
  slice,

  setup(ctx, given): Service {
    const secrets = secretsOf(given)
    const own = settingsOf(given)

    /** What the members have agreed on binds this one, even if its own options lack the prefix. */
    function mustEncrypt(key: string): boolean {
      const agreed = ctx.slice.settings
      return isBelow(given.prefixes, key) || isBelow(agreed?.encrypted ?? agreed?.prefixes ?? [], key)
    }
    const isSecret = ({ op, key }: Write) => (op === 'put' || op === 'increment') && mustEncrypt(key)
    const prefixes = () => [...own.prefixes, ...(ctx.slice.settings?.prefixes ?? [])]

    // Refuses the start while other processes still run. `configure` is called only once all have these options.
    ctx.onReady(() => {
      for (const [id, fingerprint] of Object.entries(own.fingerprints))
        checkSecret(id, fingerprint, ctx.space.local.get(id))
      // A member of a cluster has not caught up yet, and may see settings that were replaced long ago.
      const id = ctx.contactMs() === Infinity ? undefined : ctx.slice.settings?.writeKey
      if (id !== undefined && !secrets.has(id))
        throw new Error(
          `the other processes write with the key ${quote(id)}: add it to plugins.encryption.keys`,
        )
    })

    /** The id of a key with which every member can read `name`. The own `writeKey` may be ahead of the others. */
    function agreedKey(name: string): string | undefined {
      const agreed = ctx.slice.settings
      if (agreed === undefined || !isBelow(agreed.prefixes, name)) return undefined
      const id = agreed.writeKey
      return own.fingerprints[id] === agreed.fingerprints[id] ? id : undefined
    }
    const mustWait = (write: Write) => isSecret(write) && agreedKey(write.key) === undefined

    function encrypted(write: Write): Write {
      if (!isSecret(write)) return write
      const { key } = write
      if (write.op !== 'put') {
        const text = `plugin "encryption" cannot increment ${quote(key)}, which is encrypted; use a transaction`
        throw new ConcordError('UNSUPPORTED', text, { details: { key } })
      }
      const id = agreedKey(key)
      if (id === undefined) {
        const text = `cannot encrypt ${quote(key)}: the members have not agreed on this prefix and on a key that this node has; give all of them the same plugins.encryption`
        throw new ConcordError('NOT_READY', text, { details: { key } })
      }
      return { ...write, value: encrypt(key, write.value, id, secrets.get(id)!) }
    }

    /** A cluster that has just started needs a moment to agree. A refusal has to reach the caller before its deadline. */
    async function whenAgreed(writes: readonly Write[], timeoutMs = Infinity) {
      const endMs = ctx.clock.monotonicMs() + Math.min(3000, timeoutMs / 2 - 100)
      while (writes.some(mustWait) && ctx.clock.monotonicMs() < endMs)
        await sleep(ctx.clock, 50, { signal: ctx.signal })
      return { writes: writes.map(encrypted) }
    }

    ctx.hooks.write.tap(
      ({ writes, options: { timeoutMs } }) => {
        if (!writes.some(isSecret)) return undefined
        return writes.some(mustWait) ? whenAgreed(writes, timeoutMs) : { writes: writes.map(encrypted) }
      },
      { stage: STAGE },
    )

    /**
     * A rollback drops a prefix while it has ciphertext. Such a value was encrypted for this very name, with a key that the store
     * knows. Anything else only looks like an envelope.
     */
    function decryptLeftover(key: string, envelope: Uint8Array, keyId: string): unknown {
      try {
        return decrypt(key, envelope, keyId, secrets.get(keyId))
      } catch (error) {
        if (secrets.has(keyId) || keyId === '' || ctx.space.local.get(keyId) === undefined) return undefined
        throw error
      }
    }

    /** Set during `inspect`. Only a `read` tap sees stored values, so it has to report them. */
    let inspected: Stored[] | undefined
    ctx.hooks.read.tap(
      (value, { key }) => {
        const keyId = keyIdOf(value)
        inspected?.push({ keyId, isReadable: true })
        if (keyId === undefined) return undefined
        return isBelow(prefixes(), key)
          ? decrypt(key, value as Uint8Array, keyId, secrets.get(keyId))
          : decryptLeftover(key, value as Uint8Array, keyId)
      },
      // For all keys, because the agreed prefixes may change while the node runs.
      { stage: STAGE },
    )

    function inspect(record: ScannedRecord): Stored | undefined {
      const found: Stored[] = (inspected = [])
      try {
        void record.value // runs the `read` taps
      } catch (error) {
        if (found[0] === undefined) throw error
        found[0].isReadable = false
      } finally {
        inspected = undefined
      }
      return found[0]
    }

    return {
      prefixes: () => outermost(prefixes()),
      writeKey: () => ctx.slice.settings?.writeKey,
      inspect,
      isOutdated(record) {
        const stored = inspect(record)
        const wanted = mustEncrypt(record.key) ? (agreedKey(record.key) ?? own.writeKey) : undefined
        return stored?.isReadable === true && stored.keyId !== wanted
      },
    }
  },

  operations: (operation) => ({
    'encryption.status': operation({
      summary: 'Count the values by the key that they are encrypted with',
      // A partial count could show an encryption key as unused while values still need it.
      access: [{ permission: 'admin' }, { permission: 'read', prefix: '' }],
      effect: 'read',
      timeoutMs: 3_600_000,
      run: (call) => statusOf(call),
    }),
    'encryption.reencrypt': operation({
      summary: 'Write all values again that have an old key or none',
      access: [
        { permission: 'admin' },
        { permission: 'read', prefix: '' },
        { permission: 'write', prefix: '' },
      ],
      effect: 'write',
      timeoutMs: 3_600_000,
      async run(call) {
        const pick = (record: ScannedRecord) => (call.service.isOutdated(record) ? record.key : undefined)
        let rewritten = 0
        for (const prefix of call.service.prefixes()) {
          let after: string | undefined
          do {
            const keys: string[] = []
            for await (const page of call.scan({ prefix, after, limit: STEP }, pick)) keys.push(...page)
            rewritten += (await Promise.all(keys.map((key) => rewrite(call, key)))).filter(Boolean).length
            after = keys[STEP - 1]
          } while (after !== undefined)
        }
        return { rewritten, ...(await statusOf(call)) }
      },
    }),
  }),
})

export default plugin

declare module 'concord-kv/plugin' {
  interface PluginRegistry {
    encryption: typeof plugin
  }
  interface StoreOperations {
    encryption: MethodsOf<typeof plugin>['encryption']
  }
}
