/** Looks up modules of the running kernel. */
import { existsSync } from 'node:fs'
import { release } from 'node:os'
import { join } from 'node:path'
import { readTextOrNull } from '../files/read.ts'

/** Returns true only if the module is certainly missing. A container usually cannot see the host's module lists. */
export function isKernelModuleMissing(name: string, root = '/'): boolean {
  if (existsSync(join(root, 'sys/module', name))) return false
  return ['modules.builtin', 'modules.dep'].every((list) => {
    const text = readTextOrNull(join(root, 'lib/modules', release(), list))
    return text !== null && !text.includes(`/${name}.ko`)
  })
}

/** Returns the back ends of iptables that the kernel may have. */
export const iptablesBackEnds = (root: string): string[] =>
  Object.entries({ nft: 'nft_compat', legacy: 'ip_tables' })
    .filter(([, module]) => !isKernelModuleMissing(module, root))
    .map(([backEnd]) => backEnd)
