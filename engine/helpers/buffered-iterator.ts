/** An iterator that often has its next record buffered, so that the reader need not wait for a promise. */
export interface BufferedIterator<T> extends AsyncIterableIterator<T, undefined> {
  /**
   * The next record. Undefined when the reader has to wait for it by `whenMore` or `next`; from time to time this only
   * yields to the event loop. Throws the errors with which `next` rejects.
   */
  take(): T | undefined
  /**
   * Calls `fn` once, asynchronously, when `take` may return a record or throw. Returns a function that cancels this;
   * undefined when only `next` can tell how the stream continues, as at its end.
   */
  whenMore(fn: () => void): (() => void) | undefined
  /**
   * Identifies the content of the record that was returned last. Records with the same `contentId` must be equal, in all
   * streams: the node encodes only one of them for its clients. Undefined: the record is encoded for this stream alone.
   * The node ignores the id of a record with values from `read` taps, which may differ between callers.
   */
  readonly contentId?: object | undefined
}
