/** A node in a thread loads its plugins from files. */
export { orderProbe as default } from '../../../runtime/testing/conformance/order-probe.ts'
