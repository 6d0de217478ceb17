/** The exit code of `concord` for a condition that did not hold. */
const EXIT_CONFLICT = 6

/** The exit code of a verb that answers yes or no, so that `concord … && next` goes on only after a yes. */
export const exitCodeOfAnswer = (isYes: boolean): number => (isYes ? 0 : EXIT_CONFLICT)
