/** Shows on stderr that a long measurement advances: one line that changes on a terminal, and few lines in a log. */

const LOG_EVERY_MS = 10_000

let loggedMs = performance.now()

export function progress(text: string): void {
  const { stderr } = process
  // The cursor returns to the start of the line, so that other output overwrites this one.
  if (stderr.isTTY) stderr.write(`\x1b[K${`    ${text}`.slice(0, stderr.columns - 1)}\r`)
  else if (performance.now() - loggedMs >= LOG_EVERY_MS) {
    loggedMs = performance.now()
    stderr.write(`    ${text}\n`)
  }
}

export function clearProgress(): void {
  if (process.stderr.isTTY) process.stderr.write('\x1b[K')
}
