/**
 * Loads the private modules of Next.js that Concord's cache handler needs.
 *
 * These modules are no public API, so any release of Next.js may move or change them. That should not break the
 * application. `SOURCES` therefore says for each export where it is, and which type it should have. If an export is
 * missing or has another type, `NextModules.get` warns once and returns undefined. The cache handler then works without
 * that export, and the warning tells the user what is lost.
 */
import { join } from 'node:path'
import type { NextCacheHandler, RequestCacheHandler } from '../next.ts'

/** The exports that are loaded, under the names that `get` takes. */
interface Exports {
  /** The class of Next.js's default cache handler for pages and fetches, which keeps them in files. */
  readonly files: new (context: object) => RequestCacheHandler
  /** Creates the default handler of `'use cache'`. */
  readonly functions: (maxBytes: number) => Pick<NextCacheHandler, 'get' | 'set'>
  /** For each cache tag that this process has revalidated, the times from which its entries are stale or expired. */
  readonly tags: Map<string, { readonly stale?: number; readonly expired?: number }>
  /** The lifetimes of the pages that this process has rendered. */
  readonly lifetimes: Map<string, object>
  readonly version: string
}

interface Source {
  readonly file: string
  /** The properties that lead to the export. */
  readonly path: readonly string[]
  /** The constructor that the export must have, such as `Map`. */
  readonly type: unknown
  /** What the user notices if the export is missing. */
  readonly loss: string
}

const LIB = 'next/dist/server/lib'

const SOURCES: Readonly<Record<keyof Exports, Source>> = {
  files: {
    file: `${LIB}/incremental-cache/file-system-cache.js`,
    path: ['default'],
    type: Function,
    loss: 'the build caches no fetches, and its pages are rendered again',
  },
  functions: {
    file: `${LIB}/cache-handlers/default.js`,
    path: ['createDefaultCacheHandler'],
    type: Function,
    loss: "the build does not cache the results of 'use cache'",
  },
  tags: {
    file: `${LIB}/incremental-cache/tags-manifest.external.js`,
    path: ['tagsManifest'],
    type: Map,
    loss: 'revalidateTag expires pages and fetches at once, whatever its profile',
  },
  lifetimes: {
    file: `${LIB}/incremental-cache/shared-cache-controls.external.js`,
    path: ['SharedCacheControls', 'cacheControls'],
    type: Map,
    loss: 'instances do not share the lifetimes of pages. Upgrade to Next.js 16.4',
  },
  version: {
    file: 'next/package.json',
    path: ['version'],
    type: String,
    loss: 'it assumes Next.js 16.4 or later',
  },
}

const byServerDir = new Map<string, NextModules>()

/** Returns the modules for the application whose folder `.next/server` is `serverDir`. */
export function modulesOf(serverDir: string): NextModules {
  return byServerDir.getOrInsertComputed(serverDir, () => new NextModules(serverDir))
}

export class NextModules {
  readonly #require: (file: string) => unknown
  readonly #warned = new Set<string>()
  readonly #loaded = new Map<keyof Exports, unknown>()

  constructor(serverDir: string) {
    // Require the modules at run time, in a way that bundlers do not follow. The cache handler needs the instances that
    // the server has already loaded, and a bundled copy would have its own maps. `handler.js` need not exist, because
    // its path only says from which folder to resolve.
    this.#require = (file) =>
      process.getBuiltinModule('node:module').createRequire(join(serverDir, 'handler.js'))(file)
  }

  /** Whether the version of Next.js is below `major.minor`. False if it is unknown. */
  isBefore(major: number, minor: number): boolean {
    const [foundMajor = Infinity, foundMinor = 0] = this.get('version')?.split('.').map(Number) ?? []
    return foundMajor === major ? foundMinor < minor : foundMajor < major
  }

  warnOnce(text: string): void {
    if (!this.#warned.has(text)) process.emitWarning(text, 'ConcordWarning')
    this.#warned.add(text)
  }

  /** Returns an export, which is loaded at the first call. Returns undefined if it is missing or has another type. */
  get<Name extends keyof Exports>(name: Name): Exports[Name] | undefined {
    if (!this.#loaded.has(name)) {
      const { file, path, type } = SOURCES[name]
      try {
        const moduleExport = path.reduce((owner, key): unknown => Object(owner)[key], this.#require(file))
        if (moduleExport?.constructor !== type)
          throw new TypeError(`${path.join('.')} is missing or has changed`)
        this.#loaded.set(name, moduleExport)
      } catch (error) {
        this.#loaded.set(name, undefined)
        const cause = String(error).split('\n')[0]
        this.warnOnce(`The cache handler cannot use ${file} (${cause}), so ${SOURCES[name].loss}`)
      }
    }
    return this.#loaded.get(name) as Exports[Name] | undefined
  }
}
