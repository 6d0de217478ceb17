/** Finds out which slices and indexes a state stream contains, from its first records. */
import { ConcordError } from '../../errors.ts'
import { type IndexDefinition, type Machine, StateParser } from '../../machine/index.ts'

const SLICE = 'slice/'
const INDEX = 'index/'

export class SavedSlices {
  /** By name. */
  readonly versions = new Map<string, number>()
  /** By `SLICE/NAME`. */
  readonly indexes = new Map<string, IndexDefinition>()
  /** Undefined once all of them are known. */
  #parser: StateParser | undefined = new StateParser()

  /** Whether all of them are known. */
  get isComplete(): boolean {
    return this.#parser === undefined
  }

  /** @throws `UNSUPPORTED` - the state has a newer format. */
  see(chunk: Uint8Array): void {
    if (this.#parser === undefined) return
    try {
      for (const record of this.#parser.records(chunk)) {
        // Facts precede all keys.
        if (record.space !== 'facts') return void (this.#parser = undefined)
        const { key, value } = record
        if (key.startsWith(SLICE)) this.versions.set(key.slice(SLICE.length), Number(value))
        if (key.startsWith(INDEX)) this.indexes.set(key.slice(INDEX.length), Object(value) as IndexDefinition)
      }
    } catch (error) {
      if (ConcordError.is(error) && error.code === 'UNSUPPORTED') throw error
      // The bytes are not a state: the restore reports that.
      this.#parser = undefined
    }
  }
}

/** @throws `UNSUPPORTED` - a plugin on this node is too old to read its data in the state. */
export function refuseNewer(
  saved: SavedSlices,
  { slices }: Pick<Machine, 'slices'>,
  spaces: Readonly<Record<string, number>>,
): void {
  for (const [plugin, version] of saved.versions) {
    const known = slices.get(plugin)?.version
    if (!(plugin in spaces) || known === undefined || known >= version) continue
    const text = `plugin "${plugin}": the state has its data in version ${version}, and this node supports versions up to ${known}. Update the plugin on every member, then restore again`
    throw new ConcordError('UNSUPPORTED', text, { details: { plugin, version, supported: known } })
  }
}
