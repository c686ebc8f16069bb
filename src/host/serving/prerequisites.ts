/**
 * Lists what the operating system provides for apps. muster cannot try these things without internet access, or without
 * creating Services and volumes, so it only checks that a change has removed none of them.
 */
import { access, constants } from 'node:fs/promises'
import { join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import type { Prerequisite } from '../../core/serving/verdict.ts'
import { readTextOrNull } from '../base/files/read.ts'
import { SYSTEM_CA_BUNDLES } from '../base/outbound/trusted-cas.ts'
import { defaultGateway } from '../net/mesh/pod-routes.ts'
import { lanAddresses } from '../net/p2p/addresses/interfaces.ts'

const fileMatches = (path: string, pattern: RegExp): boolean => pattern.test(readTextOrNull(path) ?? '')

export async function readPrerequisites(
  dataDirectory: string,
  hasKubernetes: boolean,
): Promise<Record<Prerequisite, boolean>> {
  return {
    address: lanAddresses().some(({ address }) => !address.startsWith('169.254.')),
    gateway: defaultGateway() !== null,
    nameServer: fileMatches('/etc/resolv.conf', /^nameserver\s/m),
    certificates: SYSTEM_CA_BUNDLES.some((path) => fileMatches(path, /BEGIN CERTIFICATE/)),
    bridgeFilter: hasKubernetes && fileMatches('/proc/sys/net/bridge/bridge-nf-call-iptables', /^1/),
    // k3s creates this directory with the machine's first volume.
    storage: await access(`${join(dataDirectory, 'storage')}/`, constants.W_OK).then(
      () => true,
      (error: unknown) => errorCode(error) === 'ENOENT',
    ),
  }
}
