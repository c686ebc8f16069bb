/**
 * Selects a benchmark's distribution. The default is the fake k3s, which has the delays of k3s but not its CPU
 * load. K3S_BIN or K0S_BIN names the real program, which then runs with kubelets.
 */
import { constants } from 'node:fs'
import { join } from 'node:path'
import { SKIP_PREFLIGHT, DISABLE_COMPONENTS as WITHOUT_PARTS_OF_K0S } from '../k0s/in-namespaces.ts'
import { installK3s } from '../k3s/install.ts'
import { provision } from '../k3s/provision.ts'
import { DISABLE_ADD_ONS } from '../k3s/without-kubelet.ts'
import { ADMINS, type Admin } from '../kubernetes/administrator.ts'
import type { LabHost } from '../machines/host.ts'
import type { Lab } from '../machines/lab.ts'
import { SHARED_PATH } from '../machines/lab-machine.ts'
import { fileIn } from '../machines/real-program.ts'

export const VERSION = 'v1.33.10+k3s1'
/** Runs the fake at the speed of the real k3s. */
const TIME_SCALE = 1

export interface BenchKubernetes {
  readonly kind: 'k3s' | 'k0s'
  readonly isReal: boolean
  /** The path of the binary on the lab machines. */
  readonly program: string
  readonly args: readonly string[]
  readonly admin: Admin
  /** The configuration keys below `distribution:`. */
  readonly settings: Readonly<Record<string, unknown>>
  /** Installs the distribution. Call this before the daemons start. */
  prepare(lab: Lab): Promise<void>
}

export function kubernetesOf(env: NodeJS.ProcessEnv): BenchKubernetes {
  const k0s = fileIn(env, 'K0S_BIN')
  if (k0s !== null) {
    const args = [SKIP_PREFLIGHT, WITHOUT_PARTS_OF_K0S]
    const images = fileIn(env, 'K0S_IMAGES', constants.R_OK)
    return {
      ...{ kind: 'k0s', isReal: true, program: k0s, args, admin: ADMINS.k0s },
      settings: { bin: k0s, args, agent: { args: [SKIP_PREFLIGHT] } },
      prepare: (lab) => bring(images, '/var/lib/k0s/images', lab.hosts),
    }
  }
  const k3s = fileIn(env, 'K3S_BIN')
  const args = k3s === null ? [] : [DISABLE_ADD_ONS]
  const program = k3s ?? `${SHARED_PATH}/k3s`
  return {
    ...{ kind: 'k3s', isReal: k3s !== null, program, args, admin: ADMINS.k3s },
    settings: { bin: program, ...(args.length > 0 ? { args } : {}) },
    prepare: async (lab) => {
      if (k3s === null)
        await installK3s(join(lab.directory, 'shared/k3s'), { version: VERSION, timeScale: TIME_SCALE })
      else for (const host of lab.hosts) await provision(host, k3s)
    },
  }
}

/** Lab machines reach no registry, and a k0s node never gets ready without its images. */
async function bring(archive: string | null, directory: string, hosts: readonly LabHost[]): Promise<void> {
  if (archive === null) return
  const script = `mkdir -p ${directory} && cp "$@" ${directory}/ && sync -f ${directory}`
  for (const host of hosts) {
    const { exitCode, stderr } = await host.exec(['sh', '-c', script, 'sh', archive])
    if (exitCode !== 0) throw new Error(stderr)
  }
}
