/** Time, timers and randomness. */

export type { Clock, Deadline, Timer } from '../../core/base/time.ts'

/** Random numbers and identifiers. */
export interface Entropy {
  /** A float in [0, 1). */
  random(): number
  /** A fresh identifier of 21 URL-safe characters, unpredictable. */
  id(): string
}
