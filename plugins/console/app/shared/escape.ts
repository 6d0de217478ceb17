/** Escape closes the open form. */
import { useLayoutEffect } from 'preact/hooks'
import { confirm } from './dialogs.tsx'

/** Escape also ends the composition of a character, closes a dialog, and clears a search field. */
function hasOtherUse({ isComposing, target }: KeyboardEvent): boolean {
  const clearsSearch = target instanceof HTMLInputElement && target.type === 'search' && target.value !== ''
  return isComposing || clearsSearch || document.querySelector('dialog[open]') !== null
}

/**
 * Calls `close` for Escape, wherever the focus is.
 *
 * @param close undefined while the form is closed.
 * @param loss returns a sentence on the input that closing would lose, if there is any. The user is then asked first.
 */
export function useEscape(close: (() => void) | undefined, loss?: () => string | undefined): void {
  useLayoutEffect(() => {
    if (close === undefined) return undefined
    const listener = (event: KeyboardEvent): void => {
      if (event.key !== 'Escape' || event.repeat || hasOtherUse(event)) return
      // Otherwise the same key press would close the question.
      event.preventDefault()
      const text = loss?.()
      if (text === undefined) close()
      else void confirm({ title: 'Close this form?', text, action: 'Discard' }).then((yes) => yes && close())
    }
    addEventListener('keydown', listener)
    return () => removeEventListener('keydown', listener)
  })
}
