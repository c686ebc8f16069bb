/**
 * A minimal daemon that runs only the etcd distribution, for tests to kill. Its JSON argument holds the options and
 * the desired state. It prints the name of every event.
 */
import { startDistribution } from '../../../../src/host/distribution/distribution.ts'

const { order, ...options } = JSON.parse(process.argv[2] ?? '')
const distribution = startDistribution({
  ...options,
  onObservedState: () => undefined,
  log: (_level, event) => process.stdout.write(`${event}\n`),
  count: () => undefined,
})
distribution.apply({ ...order, secret: Uint8Array.from(order.secret) })
setInterval(() => undefined, 60_000)
