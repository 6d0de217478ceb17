/** Moved: import from hints.ts. */
export { closestTo, didYouMean, typingErrors } from './hints.ts'
