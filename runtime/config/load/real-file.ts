/**
 * Advice for an import that names a file by the wrong extension. TypeScript lets you import one of its files with
 * the extension of JavaScript, or with none, but Node.js imports a file only by its real name.
 */
import { statSync } from 'node:fs'
import { basename, dirname, relative, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

const EXTENSIONS = ['.ts', '.mts', '.cts', '.js', '.mjs', '.cjs']

/** A sentence, with a leading ". ", that names the file which a failed `import` or `require` has meant; else ''. */
export function realFileAdvice(error: unknown): string {
  const missing = missingPath(error)
  // Node.js runs no TypeScript inside node_modules, and the user cannot correct a package's imports.
  if (missing === undefined || missing.includes('node_modules')) return ''
  const candidates = [
    missing.replace(/\.([cm]?)js$/, '.$1ts'),
    ...EXTENSIONS.map((extension) => missing + extension),
    ...EXTENSIONS.map((extension) => resolve(missing, `index${extension}`)),
  ]
  const real = candidates.find(isFile)
  if (real === undefined) return ''
  const name = relative(dirname(missing), real).replaceAll('\\', '/')
  return `. Node.js needs the real name of the file: write ${name} instead of ${basename(missing)}`
}

/** The error of `import` has the URL of the missing file. That of `require` has the path as written, and who wrote it. */
function missingPath(error: unknown): string | undefined {
  const { code, message, url, requireStack } = Object(error) as NodeJS.ErrnoException & {
    readonly url?: string
    readonly requireStack?: readonly string[]
  }
  if (code === 'ERR_MODULE_NOT_FOUND' || code === 'ERR_UNSUPPORTED_DIR_IMPORT')
    return url?.startsWith('file:') ? resolve(fileURLToPath(url)) : undefined
  const [from] = requireStack ?? []
  const written = /^Cannot find module '([./].*)'/.exec(message)?.[1]
  return from === undefined || written === undefined ? undefined : resolve(dirname(from), written)
}

function isFile(path: string): boolean {
  try {
    return statSync(path).isFile()
  } catch {
    return false // it does not exist, or cannot be read
  }
}
