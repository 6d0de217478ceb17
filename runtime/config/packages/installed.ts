/** Finds installed packages without running their code. */
import { existsSync, readFileSync } from 'node:fs'
import * as nodeModule from 'node:module'
import { join } from 'node:path'

export interface Installed {
  /** Path of its package.json, and the version in it. Undefined if they cannot be read. */
  readonly manifest?: string | undefined
  readonly version?: string | undefined
}

/**
 * The package that an import in the file `from` would get. Undefined only if it is certainly not installed.
 * `require.resolve` is the resolver that Yarn Plug'n'Play, Bun and Deno all implement.
 */
export function installedPackage(name: string, from: string): Installed | undefined {
  try {
    const manifest = manifestOf(name, nodeModule.createRequire(from))
    if (manifest === undefined) return {}
    const { version } = JSON.parse(readFileSync(manifest, 'utf8')) as { readonly version?: unknown }
    return { manifest, version: typeof version === 'string' ? version : undefined }
  } catch (error) {
    return isNotFound(error) ? undefined : {}
  }
}

function manifestOf(name: string, require: NodeJS.Require): string | undefined {
  try {
    return require.resolve(`${name}/package.json`)
  } catch (error) {
    // Many packages do not export their package.json, or map the name to a file that does not exist.
    const folders = require.resolve.paths(name) ?? []
    const manifestPath = folders
      .map((folder) => join(folder, name, 'package.json'))
      .find((file) => existsSync(file))
    if (manifestPath !== undefined || !isNotFound(error)) return manifestPath
    require.resolve(name)
    return undefined
  }
}

/** Whether the error of an import or of `require` says that a module does not exist. */
export const isNotFound = (error: unknown): boolean =>
  /^(?:ERR_)?MODULE_NOT_FOUND$/.test(String((error as NodeJS.ErrnoException | undefined)?.code))
