/** Runs the real k3s without kubelet and containers, which machines in namespaces cannot always run. */
import { spawnSync } from 'node:child_process'

/** Add-ons whose images come from a registry. */
export const DISABLE_ADD_ONS = '--disable=traefik,coredns,metrics-server,local-storage,servicelb'

interface WithoutKubelet {
  /** The arguments for running `k3s server` directly. */
  readonly serverArguments: readonly string[]
  /** The equivalent keys for the `distribution:` block of muster's configuration. */
  readonly settings: { readonly flannel: 'none'; readonly args: readonly string[] }
}

/** @param program the path of k3s. Releases before June 2022 do not support or need one of the flags. */
export function withoutKubelet(program: string): WithoutKubelet {
  const { stdout } = spawnSync(program, ['server', '--help'], { encoding: 'utf8' })
  const knowsEgress = stdout?.includes('--egress-selector-mode') === true
  const args = [
    '--disable-agent',
    ...(knowsEgress ? ['--egress-selector-mode=cluster'] : []),
    DISABLE_ADD_ONS,
  ]
  return {
    serverArguments: [...args, '--flannel-backend=none', '--disable-network-policy'],
    settings: { flannel: 'none', args },
  }
}
