declare module 's3rver' {
  export default class S3rver {
    constructor(options: object)
    /** With its address. */
    run(): Promise<unknown>
    close(): Promise<void>
  }
}
