// Gets Wine 10 on Debian 12, whose own Wine 8 cannot run Node.js. It unpacks the packages of Debian 13 into a folder, together
// with the newer C library that they need. This needs no root, and changes neither the system's packages nor its sources.

import { execFile } from 'node:child_process'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { parseEnv, promisify } from 'node:util'

export const DEBIAN_RELEASE = 'trixie'
/** The path of the program `wine` within the folder. */
export const LOADER = 'usr/lib/wine/wine64'
const SERVER = 'usr/lib/wine/wineserver'
const LIBRARIES = 'usr/lib/x86_64-linux-gnu'
const KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg'
/** Wine, and what it needs for programs without windows or sound. */
const PACKAGES = [
  'wine',
  'wine64',
  'libwine',
  'libz-mingw-w64',
  'libc6',
  'libgcc-s1',
  'libunwind8',
  'liblzma5',
]

const run = promisify(execFile)

/** The mirror from which apt gets the system's own release. */
async function findMirror(): Promise<string> {
  const { ID: system, VERSION_CODENAME: release } = parseEnv(fs.readFileSync('/etc/os-release', 'utf8'))
  if (system !== 'debian')
    throw new Error('install Wine 10 or later, or set WINE to the path of its program "wine"')
  const query = ['--no-release-info', '--format=$(REPO_URI)', `Release: ${release}`, 'Component: main']
  const { stdout } = await run('apt-get', ['indextargets', ...query])
  if (stdout === '') throw new Error(`cannot download Wine: apt has no source for "${release} main"`)
  return stdout.split('\n')[0]!
}

/** Downloads the packages into `dir`, where apt also keeps its state. apt checks them against Debian's signature. */
async function download(dir: string): Promise<void> {
  const lists = join(dir, 'lists')
  fs.mkdirSync(lists)
  const sources = join(dir, 'sources.list')
  fs.writeFileSync(sources, `deb [signed-by=${KEYRING}] ${await findMirror()} ${DEBIAN_RELEASE} main\n`)
  const options = [
    `Dir::Etc::SourceList=${sources}`,
    'Dir::Etc::SourceParts=/dev/null',
    'Dir::State::Status=/dev/null',
    `Dir::State::Lists=${lists}`,
    `Dir::Cache=${dir}`,
    'Acquire::Retries=3',
  ].flatMap((option) => ['-o', option])
  await run('apt-get', [...options, 'update', '--error-on=any'])
  await run('apt-get', [...options, 'download', ...PACKAGES], { cwd: dir })
}

/** Writes a script that runs `program`, a file beside it, with the unpacked C library instead of the system's. */
function writeLauncher(script: string, program: string): void {
  const command = `exec "$dir/ld.so" --argv0 "$0" --library-path "$dir/../x86_64-linux-gnu" "$dir/${program}" "$@"`
  fs.writeFileSync(script, `#!/bin/sh\ndir=\${0%/*}\n${command}\n`, { mode: 0o755 })
}

/** Fills the empty `folder` with Wine. The folder may be moved afterwards. */
export async function unpackWine(folder: string): Promise<void> {
  const at = (...path: string[]): string => join(folder, ...path)
  const downloads = at('downloads')
  fs.mkdirSync(downloads)
  await download(downloads)
  for (const file of fs.globSync('*.deb', { cwd: downloads }))
    await run('dpkg-deb', ['--extract', join(downloads, file), folder])
  fs.rmSync(downloads, { recursive: true })

  // Wine finds its files from the path of the running program, which will be the dynamic linker. So that has to lie beside Wine.
  fs.copyFileSync(at(LIBRARIES, 'ld-linux-x86-64.so.2'), at('usr/lib/wine/ld.so'))
  // Wine starts each new process through the name by which it was called, so a launcher passes on its own name.
  fs.renameSync(at(LOADER), at(`${LOADER}.bin`))
  writeLauncher(at(LOADER), 'wine64.bin')
  writeLauncher(at(SERVER), 'wineserver64')
  // The server looks for its code pages in share/wine/wine/nls, but the package has them in share/wine/nls.
  fs.symlinkSync('.', at('usr/share/wine/wine'))
  // As libwine's install script does, add zlib with the mark by which Wine knows its own libraries.
  const zlib = fs.readFileSync(at('usr/x86_64-w64-mingw32/lib/zlib1.dll'))
  zlib.write('Wine builtin DLL'.padEnd(32, '\0'), 64)
  fs.writeFileSync(at(LIBRARIES, 'wine/x86_64-windows/zlib1.dll'), zlib)
}
