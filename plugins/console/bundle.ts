/**
 * Bundles app/ for the browser. `npm run build` replaces this module by its result, so esbuild runs only where Concord
 * runs from its sources, and an application's bundler finds no files to copy.
 */
import { readFile } from 'node:fs/promises'
import { fileURLToPath } from 'node:url'

/** Their licences require that copies include them. */
const LIBRARIES = ['preact', 'uplot']

async function licenceOf(library: string): Promise<string> {
  const text = await readFile(new URL(`../../node_modules/${library}/LICENSE`, import.meta.url), 'utf8')
  return `/*! ${library}\n${text}\n*/`
}

export async function bundle(): Promise<{ readonly script: string; readonly style: string }> {
  const { build } = await import('esbuild')
  const { outputFiles } = await build({
    absWorkingDir: fileURLToPath(new URL('app', import.meta.url)),
    entryPoints: ['main.tsx', 'style.css'],
    bundle: true,
    minify: true,
    format: 'esm',
    target: 'es2023',
    footer: { js: (await Promise.all(LIBRARIES.map(licenceOf))).join('\n') },
    outdir: 'out',
    write: false,
  })
  const textOf = (extension: string): string => outputFiles.find(({ path }) => path.endsWith(extension))!.text
  return { script: textOf('.js'), style: textOf('.css') }
}
