/** The type of a measurement. */

/** `failed` lists the limits that were exceeded, as text. */
export interface Measured {
  readonly result: Readonly<Record<string, unknown>>
  readonly failed: readonly string[]
}

/** @param tries the number of repetitions; each measurement has its own default. */
export type Measurement = (tries?: number) => Promise<Measured>
