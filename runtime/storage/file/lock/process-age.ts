/** Determines how long another process has been running, which Node.js does not report. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

const TIMEOUT_MS = 10_000

/** Undefined if the system does not report it. */
export async function ageOfProcess(pid: number): Promise<number | undefined> {
  const script = `((Get-Date) - (Get-Process -Id ${pid}).StartTime).ToString()`
  const run = promisify(execFile)
  try {
    const { stdout } =
      process.platform === 'win32'
        ? await run('powershell', ['-NoProfile', '-Command', script], { timeout: TIMEOUT_MS })
        : await run('ps', ['-o', 'etime=', '-p', String(pid)], { timeout: TIMEOUT_MS })
    return parseDuration(stdout)
  } catch {
    return undefined
  }
}

/** In ms. `ps` writes `[[days-]hours:]minutes:seconds`, .NET `[days.]hours:minutes:seconds[.fraction]`. */
export function parseDuration(text: string): number | undefined {
  const match = /^(?:(?:(\d+)[-.])?(\d+):)?(\d+):(\d+)(?:\.\d+)?$/.exec(text.trim())
  if (match === null) return undefined
  const [days = 0, hours = 0, minutes = 0, seconds = 0] = match.slice(1).map((part) => Number(part ?? 0))
  return (((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000
}
