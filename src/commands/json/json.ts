/** The commands of JSON documents. */
import { family } from '../core/command.ts';

export const jsonCommands = family({ group: 'json', categories: ['json'] }, []);
