/**
 * Imports a config, or a module that a config names: the file is known only at run time. Each comment tells one bundler
 * (webpack, Turbopack, Vite) to leave the import to Node.js, because the bundle cannot contain the module.
 */
export const importByUrl = (url: string): Promise<Record<string, unknown>> =>
  import(/* webpackIgnore: true */ /* turbopackIgnore: true */ /* @vite-ignore */ url) as Promise<
    Record<string, unknown>
  >
