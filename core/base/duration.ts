/** Moved: import from hints.ts. */
export { numberHint, secondsIn } from './hints.ts'
