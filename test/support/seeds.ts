/**
 * The seeds of a randomized test: 1 to `quick` in `npm test`, and 1 to `all` when a `*.slow.test.ts` file imports the
 * test file. `SEEDS=5000` runs 1 to 5000, and `SEED=17` only 17.
 */
export function seeds(all: number, quick = 1): number[] {
  const { SEED, SEEDS } = process.env
  if (SEED !== undefined) return [Number(SEED)]
  const isSlow = process.argv[1]?.endsWith('.slow.test.ts') === true
  return Array.from({ length: Number(SEEDS ?? (isSlow ? all : quick)) }, (_, at) => at + 1)
}
