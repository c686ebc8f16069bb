/** A machine's complete configuration. */

import type { HostProblem } from '../core/base/problem.ts'
import type { Settings } from '../core/base/settings.ts'
import type { Token } from '../core/base/token.ts'
import type { LocalManifest } from './cluster/manifests.ts'
import type { ConfigIssue } from './config-error.ts'
import type { HostSettings } from './local/host-settings.ts'
import type { OptionalFiles } from './local/optional-files.ts'

export interface NodeConfig extends HostSettings {
  readonly token: Token
  /**
   * Truncated forms of the configured network token. Earlier releases truncated line-wrapped tokens by mistake, so an
   * existing cluster may use one of these forms.
   */
  readonly truncatedTokens: readonly Token[]
  /** Set if the token is public or guessable. `refuseWeakToken` throws this issue for a new machine. */
  readonly weakTokenIssue: ConfigIssue | null
  readonly settings: Settings
  readonly warnings: readonly HostProblem[]
  /** Warnings about cluster-wide settings. The CLI shows them, but the daemon does not. */
  readonly advice: readonly HostProblem[]
  /** If the files are read for other machines: a sentence for each key that `muster config apply` would ignore. */
  readonly ignoredKeyNotes: readonly string[]
  /**
   * Configuration errors that stop a new machine from starting, but not an existing cluster member. `readConfig`
   * returns them in this field if its `mayBeMember` option is set, and throws them otherwise.
   */
  readonly newMachineErrors: readonly ConfigIssue[]
  readonly optionalFiles: OptionalFiles
  /** The local manifests that this machine serves to the other machines. */
  readonly manifests: readonly LocalManifest[]
  /** The cluster-wide settings that no file sets, such as `admission` or `k3s.flannel`. */
  readonly omittedKeys: readonly string[]
  /** The paths of the configuration files, in merge order. */
  readonly sources: readonly string[]
}
