import { FIRST_LEVEL, type Levelled, levelOf } from './levels.ts'

/**
 * The last sentence of each hint about unreachable machines. A release that is too old for the cluster exits when it
 * reads the state file, so it cannot report that cause to other machines.
 */
export const olderMusterHint = (cluster: Levelled): string =>
  levelOf(cluster) === FIRST_LEVEL
    ? ''
    : `. After a downgrade, a fallback or a recovery boot, muster on a machine may be too old for format level ${levelOf(cluster)}: boot its newer system, or update muster there. Its data is intact`
