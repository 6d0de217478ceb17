/** The folder of the installed package. Not by `findPackageJSON` of Node.js, which Bun lacks. */
import { existsSync } from 'node:fs'
import { dirname, isAbsolute, join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** @param from the URL or the absolute path of a module of the package. */
export function packageRoot(from: string = import.meta.url): string {
  let dir = dirname(isAbsolute(from) ? from : fileURLToPath(from))
  while (!existsSync(join(dir, 'package.json')) && dirname(dir) !== dir) dir = dirname(dir)
  return dir
}
