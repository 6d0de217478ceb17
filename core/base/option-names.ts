/** Moved: import from hints.ts. */
export { didYouMeanOption, optionElsewhere } from './hints.ts'
