import { removeInput } from './parser-errors.ts'

/**
 * Imports a config, or a module that a config names: the file is known only at run time. Each comment tells one bundler
 * (webpack, Turbopack, Vite) to leave the import to Node.js, because the bundle cannot contain the module.
 */
export async function importByUrl(url: string): Promise<Record<string, unknown>> {
  try {
    return (await import(
      /* webpackIgnore: true */ /* turbopackIgnore: true */ /* @vite-ignore */ url
    )) as Record<string, unknown>
  } catch (error) {
    removeInput(error)
    throw error
  }
}
