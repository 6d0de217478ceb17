/** The parts of the workload that the killed process and the crash loop share. */

export const WRITERS = 8

/** Keys of a writer that are always written together. */
export const PAIRS = ['left', 'right']

/** The number, followed by text whose length and content depend on it. */
export function valueOf(n: number): string {
  const length = (n * 7919) % 3000
  return `${n}:${String.fromCharCode(97 + (n % 26)).repeat(length)}`
}
