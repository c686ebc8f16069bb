/** The end of the demo without options: what was simulated, and what to try next. */
import type { DemoEnvironment } from './environment.ts'
import type { Narrator } from './narrator.ts'

const SIMULATED: Readonly<Record<DemoEnvironment['kind'], string>> = {
  namespaces: `The machines were Linux namespaces on this computer. Their boot loaders, OS images and reboots were simulated.
muster, WireGuard and etcd were real. Kubernetes did not run.`,
  loopback: `The machines were real muster daemons on this computer, without WireGuard and Kubernetes.
The whole upgrade was simulated. As root outside a container, the demo also builds the WireGuard mesh.`,
}

const NEXT = `docker compose up --wait    three machines with Kubernetes and an example app (docs/compose.md)
npm run demo -- --help      other scenarios, such as a cut network or a failing upgrade
docs/getting-started.md     a cluster on your own machines`

export function printClosing({ kind }: DemoEnvironment, narrator: Narrator): void {
  narrator.heading('What was simulated')
  narrator.print(SIMULATED[kind])
  narrator.heading('What to try next')
  narrator.print(NEXT)
}
