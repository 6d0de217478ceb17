/** The definition of a metric family: its name, type and labels, fixed before the first sample. */

export type FamilyType = 'counter' | 'gauge' | 'histogram' | 'summary'

/** All metrics with one name. */
export interface Family {
  /** The name in queries: counters end with `_total`. */
  readonly name: string
  readonly type: FamilyType
  /** One line. */
  readonly help: string
  /** In the order in which they are written; each label has a bounded set of values. */
  readonly labels?: readonly string[] | undefined
}

const maker =
  (type: FamilyType) =>
  (name: string, help: string, ...labels: readonly string[]): Family => ({ name, type, help, labels })

export const counter = maker('counter')
export const gauge = maker('gauge')
export const histogram = maker('histogram')
export const summary = maker('summary')
