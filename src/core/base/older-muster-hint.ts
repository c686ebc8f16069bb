import { FIRST_LEVEL, type HasFormatLevel, levelOf } from './levels.ts'

/**
 * Returns a hint that an unreachable machine may run a muster release that is too old for the cluster. Such a release
 * exits at startup, so the machine cannot report this cause itself. The hint is for a machine that is on without its
 * daemon, and for a lost quorum. A single unreachable machine is far more often just switched off.
 */
export const olderMusterHint = (cluster: HasFormatLevel): string =>
  levelOf(cluster) === FIRST_LEVEL
    ? ''
    : `. After a downgrade, a fallback or a recovery boot, muster on a machine may be too old for format level ${levelOf(cluster)}: boot its newer system, or update muster there. Its data is intact`
