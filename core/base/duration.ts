/** Moved: import from hints.ts. */
export { numberHint, secondsIn } from './hints.ts'
export { MAX_TTL_SECONDS } from './time.ts'
