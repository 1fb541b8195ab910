<?xml version="1.0"?>
<ruleset name="disque">
  <description>The static checks of the PHP package's source.</description>
  <rule ref="rulesets/unusedcode.xml">
    <!-- The frameworks' interfaces fix the parameters. -->
    <exclude name="UnusedFormalParameter"/>
  </rule>
  <rule ref="rulesets/cleancode.xml/UndefinedVariable"/>
  <rule ref="rulesets/cleancode.xml/MissingImport"/>
  <rule ref="rulesets/cleancode.xml/DuplicatedArrayKey"/>
  <rule ref="rulesets/cleancode.xml/ErrorControlOperator"/>
  <rule ref="rulesets/cleancode.xml/IfStatementAssignment"/>
  <rule ref="rulesets/design.xml/DevelopmentCodeFragment"/>
  <rule ref="rulesets/design.xml/EmptyCatchBlock"/>
  <rule ref="rulesets/design.xml/EvalExpression"/>
  <rule ref="rulesets/design.xml/ExitExpression"/>
</ruleset>
