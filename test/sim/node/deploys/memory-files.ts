/**
 * Gives the plugin `backup` temporary files in memory, and compression on the main thread. Work in the thread pool would end at a
 * simulated time that differs from run to run.
 */
import { registerHooks } from 'node:module'
import { Readable, Writable } from 'node:stream'
import { callbackify } from 'node:util'
import { type ZstdOptions, zstdCompressSync, zstdDecompressSync } from 'node:zlib'

const PLUGIN = new URL('../../../../plugins/backup/', import.meta.url).href

const files = new Map<string, Buffer[]>()
let directories = 0

export function contentOf(path: string): Buffer {
  const chunks = files.get(path)
  if (chunks === undefined) throw Object.assign(new Error(`there is no file ${path}`), { code: 'ENOENT' })
  return Buffer.concat(chunks)
}

/** By built-in module. @public The modules that `useMemoryFiles` generates import it. */
export const replacements: Readonly<Record<string, object>> = {
  'node:fs': {
    createReadStream: (path: string): Readable => Readable.from([contentOf(path)]),
    createWriteStream(path: string): Writable {
      const chunks: Buffer[] = []
      files.set(path, chunks)
      return new Writable({
        write(chunk: Buffer, _, done) {
          chunks.push(Buffer.from(chunk))
          done()
        },
      })
    },
  },
  'node:fs/promises': {
    mkdir: async (): Promise<void> => {},
    mkdtemp: async (prefix: string): Promise<string> => `${prefix}${++directories}-simulated`,
    stat: async (path: string): Promise<object> => ({ size: contentOf(path).length }),
    statfs: async (): Promise<object> => ({ bsize: 4096, blocks: 2 ** 28, bavail: 2 ** 28 }),
    async rm(dir: string): Promise<void> {
      for (const path of files.keys()) if (path.startsWith(dir)) files.delete(path)
    },
  },
  'node:zlib': {
    zstdCompress: callbackify(async (bytes: Buffer, how: ZstdOptions) => zstdCompressSync(bytes, how)),
    zstdDecompress: callbackify(async (bytes: Buffer, how: ZstdOptions) => zstdDecompressSync(bytes, how)),
  },
}

/** Call it once, before the plugin is imported. */
export function useMemoryFiles(): void {
  registerHooks({
    resolve(specifier, context, next) {
      const replaced = context.parentURL?.startsWith(PLUGIN) === true ? replacements[specifier] : undefined
      if (replaced === undefined) return next(specifier, context)
      const source = `
        import { replacements } from ${JSON.stringify(import.meta.url)}
        export * from '${specifier}'
        export const { ${Object.keys(replaced).join()} } = replacements['${specifier}']
        export default replacements['${specifier}']`
      return { url: `data:text/javascript,${encodeURIComponent(source)}`, shortCircuit: true }
    },
  })
}
