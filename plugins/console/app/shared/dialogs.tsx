/** The question before a destructive action, and the message after an action. */
import type { ComponentChildren, VNode } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'
import { session } from './session.ts'
import { PageState } from './state.ts'

interface Question {
  readonly title: string
  readonly text: ComponentChildren
  /** The label of the button that confirms. */
  readonly action: string
}

const MESSAGE_MS = 6000

const question = new PageState<(Question & { readonly resolve: (yes: boolean) => void }) | undefined>(
  undefined,
)
const message = new PageState('')
let messageTimer: ReturnType<typeof setTimeout> | undefined

/** Resolves with false if the user cancels, or is signed out meanwhile. */
export const confirm = (newQuestion: Question): Promise<boolean> =>
  new Promise((resolve) => question.set({ ...newQuestion, resolve }))

/** Shows a message for a few seconds. It ends when the user signs out, so that the next user does not see it. */
export function notify(text: string): void {
  if (session.value.isSignedOut) return
  // Not in an effect: that runs a frame later, and the timer of the previous message could end this one meanwhile.
  clearTimeout(messageTimer)
  messageTimer = setTimeout(() => message.set(''), MESSAGE_MS)
  message.set(text)
}

function answer(yes: boolean): void {
  question.value?.resolve(yes)
  question.set(undefined)
}

export function Dialogs(): VNode {
  const openQuestion = question.use()
  const shown = message.use()
  const dialog = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => dialog.current?.showModal(), [openQuestion])
  useLayoutEffect(
    () => () => {
      answer(false)
      message.set('')
    },
    [],
  )
  return (
    <>
      {openQuestion && (
        <dialog
          ref={dialog}
          aria-labelledby="question"
          aria-describedby="consequence"
          onClose={({ currentTarget }) => answer(currentTarget.returnValue === 'yes')}
        >
          <h2 id="question">{openQuestion.title}</h2>
          <div id="consequence">{openQuestion.text}</div>
          <div class="toolbar">
            <button autofocus onClick={() => dialog.current!.close()}>
              Cancel
            </button>
            <button class="danger" onClick={() => dialog.current!.close('yes')}>
              {openQuestion.action}
            </button>
          </div>
        </dialog>
      )}
      <p class="toast" role="status">
        {shown}
      </p>
    </>
  )
}
