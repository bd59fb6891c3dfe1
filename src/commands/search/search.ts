/** The commands of search. */
import { family } from '../core/command.ts';

export const searchCommands = family({ group: 'search', categories: ['search'] }, []);
